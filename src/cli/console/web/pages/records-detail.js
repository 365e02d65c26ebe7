// Shows keys, values and headers: on one line in the table, and as text, JSON or hex in a drawer.

import { indent, isJson, readable } from '../json.js';
import { badge, button, changeButton, dialog, facts, fill, format, h, href, multiline, notice, segmented, table, toast } from '../ui.js';
import { download } from './records-dialogs.js';
import { produceDialog } from './records-produce.js';

/**
 * @typedef {object} Data
 * @property {string} size
 * @property {string | null} text UTF-8, or the JSON that a schema decoded.
 * @property {string | null} base64 The bytes, unless `text` holds them.
 * @property {boolean} truncated
 * @property {string | null} schema
 * @property {string} schema_id A number or a GUID, if there is a schema.
 * @property {string} schema_subject Selects the context of `schema_id`.
 * @property {string | null} error
 */

export const PREVIEW_CHARACTERS = 240;
const CHARACTERS_BEFORE_MATCH = 24;
// Laying out more than this freezes the tab for seconds.
const TEXT_CHARACTERS_MAX = 1 << 20;
const HEX_BYTES_MAX = 1 << 16;
const COLOURED_TOKENS_MAX = 20_000;

/** @param {Data} data */
function bytesOf({ text, base64 }) {
  if (base64 === null) return new TextEncoder().encode(text ?? '');
  const binary = atob(base64);
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(' ');

/** @param {Uint8Array} bytes */
function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const text = String.fromCharCode(...line).replace(/[^ -~]/g, '.');
    lines.push(`${at.toString(16).padStart(8, '0')}  ${hex(line).padEnd(47)}  ${text}`);
  }
  return lines.join('\n');
}

/**
 * The start of the data, or the part around the searched text.
 * @param {Data | null} data
 * @param {{ text?: string, ignore_case?: string }} query
 */
export function preview(data, { text: contains = '', ignore_case: ignoresCase }, length = PREVIEW_CHARACTERS) {
  if (!data || data.text === '') return h('i', { class: 'muted' }, data ? 'empty' : 'null');
  const text = data.text && readable(data.text);
  const problem = data.error && [badge('not decoded', 'warn'), ' '];
  if (text === null) return [problem ?? [badge('binary'), ' '], h('code', null, hex(bytesOf(data).subarray(0, length / 3)))];
  const at = contains ? text.search(new RegExp(contains.replace(/\W/g, '\\$&'), ignoresCase && 'i')) : -1;
  if (at < 0) return [problem, h('code', null, text.slice(0, length))];
  const [start, end] = [Math.max(at - CHARACTERS_BEFORE_MATCH, 0), at + contains.length];
  const match = h('mark', null, text.slice(at, end));
  return [problem, h('code', null, start > 0 && '…', text.slice(start, at), match, text.slice(end, end + length))];
}

/** @param {string} json */
function coloured(json) {
  const tokens = indent(readable(json));
  if (tokens.length > COLOURED_TOKENS_MAX) return multiline(tokens.map(({ text }) => text).join(''));
  return tokens.map(({ text, kind }) => (kind ? h('span', { class: `syntax-${kind}` }, text) : multiline(text)));
}

/**
 * @param {string} title
 * @param {Data | null} data
 * @param {string} fileName
 */
function viewer(title, data, fileName) {
  const section = h('section', { class: 'stack record-data', 'aria-label': title });
  if (!data || data.text === '') {
    fill(section, h('h3', null, title), preview(data, {}));
    return section;
  }
  const bytes = bytesOf(data);
  const text = data.text ?? new TextDecoder().decode(bytes);
  const modes = [...(text.length <= TEXT_CHARACTERS_MAX && isJson(text) ? ['JSON'] : []), 'Text', 'Hex'];
  const body = h('div');
  /** @param {string} mode */
  const show = (mode) => {
    const isHex = mode === 'Hex';
    const plain = isHex ? hexDump(bytes.subarray(0, HEX_BYTES_MAX)) : text.slice(0, TEXT_CHARACTERS_MAX);
    const isPartial = data.truncated || (isHex ? bytes.length > HEX_BYTES_MAX : text.length > TEXT_CHARACTERS_MAX);
    const remedy = data.truncated ? 'Use ringlog consume' : 'Download it';
    fill(body,
      h('pre', { class: isHex ? 'scroll' : 'scroll exact' }, mode === 'JSON' ? coloured(text) : multiline(plain)),
      isPartial && h('p', { class: 'muted small' }, `Only the start is shown. ${remedy} to see the rest.`));
  };
  const initial = data.text === null ? 'Hex' : modes[0];
  show(initial);
  const copy = () => navigator.clipboard.writeText(data.text ?? hex(bytes)).then(() => toast('Copied'));
  const look = { iconOnly: true, disabled: data.truncated };
  fill(section,
    h('div', { class: 'row' },
      h('h3', null, title),
      data.schema && h('a', { class: 'badge info', href: href(['schemas', 'ids', data.schema_id], { subject: data.schema_subject }) }, data.schema),
      h('span', { class: 'grow muted small nowrap' }, format.bytes(data.size)),
      segmented('Format', modes, initial, show),
      button('Copy', copy, { icon: 'copy', ...look }),
      button('Download', () => download(fileName, [bytes]), { icon: 'download', ...look })),
    data.error && notice('warn', 'Not decoded', format.sentence(data.error)),
    body);
  return section;
}

/** @type {import('../ui.js').Column[]} */
const HEADER_COLUMNS = [
  { title: 'Name', cell: ({ name }) => h('code', null, name) },
  { title: 'Value', cell: ({ value }) => preview(value, {}, TEXT_CHARACTERS_MAX) },
];

/** @typedef {{ partition: number, offset: string, topic_id?: string, truncated?: boolean }} Row */

/**
 * Opens a record as a step in the history, so that Back closes it.
 * @param {import('../ui.js').View} view
 * @param {Row} row
 */
export function openRecord(view, row) {
  view.pushQuery({ record: `${row.partition}-${row.offset}` }, { isAboveList: true });
  showRecord(view, row);
}

/**
 * Opens the record that the URL names, and follows Back and Forward without repeating the search.
 * @param {import('../ui.js').View} view
 */
export function followRecord(view) {
  const show = () => {
    const [partition, offset] = view.query.record?.split('-') ?? [];
    if (offset) showRecord(view, { partition: Number(partition), offset });
  };
  show();
  view.onquery = (query) => {
    const changed = Object.keys({ ...query, ...view.query }).filter((name) => query[name] !== view.query[name]);
    if (String(changed) !== 'record') return false;
    view.query = query;
    /** @type {HTMLDialogElement | null} */ (document.querySelector('dialog.drawer'))?.close();
    show();
    return true;
  };
}

/**
 * Loads the record unless the row has all of it.
 * @param {import('../ui.js').View} view
 * @param {Row} row
 */
function showRecord(view, row) {
  const { topic } = view.params;
  const { topic_id, partition, offset } = row;
  const name = `${partition}-${offset}`;
  /** @type {(record: any) => Promise<void>} */
  const again = (record) => produceDialog(view, record).then(() => drawer.requestClose());
  /** @param {any} record */
  const draw = (record) => [
    facts({ Partition: partition, Offset: offset, 'Local time': format.time(record.timestamp_ms) }),
    h('div', { class: 'row' }, changeButton('Produce again', () => again(record), { icon: 'plus' })),
    viewer('Key', record.key, `${topic}-${name}-key.bin`),
    viewer('Value', record.value, `${topic}-${name}-value.bin`),
    record.headers.length > 0 && h('div', { class: 'stack record-data' },
      h('h3', null, 'Headers'), table({ label: 'Headers', columns: HEADER_COLUMNS }, record.headers)),
  ];
  const closed = new AbortController();
  const scope = view.until(closed.signal);
  const load = () => scope.get('records/get', { topic, topic_id, partition, offset });
  const content = row.truncated === false ? draw(row) : scope.live(load, draw, 0);
  const drawer = dialog({ title: `Record in ${topic}`, kind: 'drawer' }, content);
  // Closing undoes the step in the history. The drawer covers the page until the browser has done that.
  drawer.addEventListener('cancel', (event) => {
    if (!history.state?.isAboveList || !event.cancelable) return;
    event.preventDefault();
    history.back();
  }, { once: true });
  drawer.addEventListener('close', () => {
    closed.abort();
    if (view.query.record === name) view.setQuery({ record: null });
  });
}
