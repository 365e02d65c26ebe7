// Exports the listed records.

import { members } from '../json.js';
import { field, formDialog, format, h, select, toast, visible } from '../ui.js';

/** @typedef {import('../ui.js').View} View */

const EXPORT_BATCH = 1000;
const DOWNLOAD_START_MS = 60_000;
const CSV_COLUMNS = ['topic', 'partition', 'offset', 'timestamp_ms', 'key', 'value', 'headers', 'key_base64', 'value_base64'];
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

/** A cell that a spreadsheet does not run as a formula. */
function csvCell(json = 'null') {
  if (json === 'null') return '';
  if (/^-?\d+$/.test(json)) return json;
  const text = visible(json.startsWith('"') ? JSON.parse(json) : json);
  return `"${text.replace(FORMULA_START, "$1'").replaceAll('"', '""')}"`;
}

/** @param {string[]} lines Records as `consume --json` prints them. */
function csv(lines) {
  const rows = lines.map(members).map((record) => CSV_COLUMNS.map((column) => csvCell(record.get(column))));
  // Excel needs the byte order mark to read UTF-8.
  return ['\ufeff', ...[CSV_COLUMNS, ...rows].map((cells) => `${cells.join(',')}\r\n`)];
}

/**
 * @param {View} view
 * @param {{ partition: number, offset: string }[]} rows
 */
export function exportDialog(view, rows) {
  if (!rows.length) return toast('There are no records to export', 'info');
  const { topic } = view.params;
  const positions = rows.map(({ partition, offset }) => ({ partition, offset }));
  /** @param {Record<string, string>} values */
  const onsubmit = async ({ type }) => {
    const lines = [];
    for (let done = 0; done < positions.length;) {
      const batch = await view.get('records/export', { topic, records: positions.slice(done, done + EXPORT_BATCH) });
      if (!form.isConnected) return false;
      lines.push(...batch.lines);
      done += Number(batch.taken);
    }
    download(`${topic}.${type}`, type === 'csv' ? csv(lines) : lines.map((line) => `${line.trimEnd()}\n`));
    const missing = positions.length - lines.length;
    if (missing) toast(`${format.count(missing, 'record is', 'records are')} no longer in the topic`, 'warn');
    return `Exported ${format.count(lines.length, 'record')}`;
  };
  const { form } = formDialog({ title: `Export ${format.count(rows.length, 'record')}`, submit: 'Download', onsubmit },
    field('Format', select('type', [['jsonl', 'JSON Lines'], ['csv', 'CSV']]),
      'JSON Lines is exact. CSV is for spreadsheets: it escapes control characters, and puts an apostrophe before formulas.'));
}
