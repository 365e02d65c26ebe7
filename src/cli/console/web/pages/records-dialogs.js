// Exports the listed records.

import { fields, members } from '../json.js';
import { field, formDialog, format, h, notice, select, toast, visible } from '../ui.js';

/** @typedef {import('../ui.js').View} View */

const EXPORT_BATCH = 1000;
const DOWNLOAD_START_MS = 60_000;
const CSV_BEFORE_FIELDS = ['topic', 'partition', 'offset', 'timestamp_ms', 'key'];
const CSV_AFTER_FIELDS = ['value', 'headers', 'key_base64', 'value_base64'];
/** Spreadsheets keep 15 digits of a number. */
const LONG_INTEGER = /^-?\d{16,}$/;
/** Text that a spreadsheet would turn into another number, such as `007` and `12e3`. */
const NUMBER_LIKE = /^(0\d+|\d{16,}|\d+e[+-]?\d+)$/i;
// Spreadsheets in many locales start a cell at a semicolon, even between quotes.
const FORMULA_START = /(^|;)(?=[\s"]*[=+\-@＝＋－＠])/g;

/**
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function download(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  h('a', { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_START_MS);
}

/** @param {string} json */
const unquoted = (json) => (json.startsWith('"') ? JSON.parse(json) : json);

/**
 * A cell that a spreadsheet neither runs as a formula nor rounds.
 * @param {string} [json]
 */
function csvCell(json = 'null') {
  if (json === 'null') return '';
  if (/^-?\d/.test(json) && !LONG_INTEGER.test(json)) return json;
  const text = visible(unquoted(json));
  return `"${NUMBER_LIKE.test(text) ? "'" : ''}${text.replace(FORMULA_START, "$1'").replaceAll('"', '""')}"`;
}

/**
 * @param {string[]} lines Records as `consume --json` prints them.
 * @param {string[]} pointers The fields of the value that are columns.
 */
function csv(lines, pointers) {
  const titles = [...CSV_BEFORE_FIELDS, ...pointers.map((pointer) => csvCell(JSON.stringify(pointer))), ...CSV_AFTER_FIELDS];
  const rows = lines.map(members).map((record) => {
    const found = fields(pointers.length ? unquoted(record.get('value') ?? '') : '', false);
    /** @param {string} name */
    const member = (name) => record.get(name);
    return [...CSV_BEFORE_FIELDS.map(member), ...pointers.map((pointer) => found.get(pointer)), ...CSV_AFTER_FIELDS.map(member)].map(csvCell);
  });
  // Excel needs the byte order mark to read UTF-8.
  return ['\ufeff', ...[titles, ...rows].map((cells) => `${cells.join(',')}\r\n`)];
}

/**
 * A partial export says so in its file name, because a note in the file would be read as a record.
 * @param {View} view
 * @param {{ topic_id: string, partition: number, offset: string }[]} rows
 * @param {string[]} pointers The chosen columns.
 * @param {string} [omission] Why the rows are not the whole result.
 */
export function exportDialog(view, rows, pointers, omission) {
  if (!rows.length) return toast('There are no records to export', 'info');
  const { topic } = view.params;
  const positions = rows.map(({ topic_id, partition, offset }) => ({ topic_id, partition, offset }));
  /** @param {Record<string, string>} values */
  const onsubmit = async ({ type }) => {
    const lines = [];
    for (let done = 0; done < positions.length;) {
      const batch = await view.get('records/export', { topic, records: positions.slice(done, done + EXPORT_BATCH) });
      if (!form.isConnected) return false;
      lines.push(...batch.lines);
      done += Number(batch.taken);
    }
    const missing = positions.length - lines.length;
    const isPartial = Boolean(omission || missing);
    const parts = type === 'csv' ? csv(lines, pointers) : lines.map((line) => `${line.trimEnd()}\n`);
    download(`${topic}${isPartial ? '.partial' : ''}.${type}`, parts);
    if (missing) toast(`${format.count(missing, 'record is', 'records are')} no longer in the topic`, 'warn');
    return `Exported ${format.count(lines.length, 'record')}${isPartial ? ', a partial result' : ''}`;
  };
  const { form } = formDialog({ title: `Export ${format.count(rows.length, 'record')}`, submit: 'Download', onsubmit },
    omission && notice('warn', 'This export is partial', `It has only the listed records. ${omission}`),
    field('Format', select('type', [['jsonl', 'JSON Lines'], ['csv', 'CSV']]),
      'JSON Lines is exact. CSV is for spreadsheets: it adds the chosen columns, escapes control characters, and puts an '
      + 'apostrophe before formulas and before digits that would be lost.'));
}
