// Fields of JSON values as columns. The URL's `columns` has one JSON pointer per line.

import { fields, isJson } from '../json.js';
import { checkbox, field, fill, formDialog, format, h, input } from '../ui.js';
import { PREVIEW_CHARACTERS } from './records-detail.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('./records-detail.js').Data} Data */

const COLUMNS_MAX = 20;
const OFFERED_MAX = 200;
/** A row has only the start of a large value. Up to this size, the rest is loaded to find a field in it. */
const LOADED_BYTES_MAX = 1 << 20;

/** @param {View} view */
export const chosenFields = ({ query }) => query.columns?.split('\n').filter(Boolean).slice(0, COLUMNS_MAX) ?? [];

/** @param {Data | null} data */
const fieldsOf = (data) => fields(data?.text ?? '', Boolean(data?.truncated));

/** @param {string | undefined} json */
function shown(json) {
  if (json === undefined) return format.MISSING;
  if (json === 'null' || json === '""') return h('i', { class: 'muted' }, json === 'null' ? json : 'empty');
  const text = (json.startsWith('"') && isJson(json) ? JSON.parse(json) : json).slice(0, PREVIEW_CHARACTERS);
  return h('code', { title: text }, text);
}

/**
 * Only rows on the screen load their whole value, which bounds the requests of a live tail.
 * @param {View} view
 * @param {any} row
 * @param {string[]} pointers
 */
function cells(view, row, pointers) {
  const { topic_id, partition, offset, value } = row;
  const found = fieldsOf(value);
  const isPartial = value?.truncated && /^\s*[[{]/.test(value.text ?? '');
  const unknown = () => h('span', { class: 'muted', title: 'Open the record to see this field' }, '…');
  const all = pointers.map((pointer) => h('div', null, isPartial && !found.has(pointer) ? unknown() : shown(found.get(pointer))));
  if (!isPartial || Number(value.size) > LOADED_BYTES_MAX || pointers.every((pointer) => found.has(pointer))) return all;
  const observer = new IntersectionObserver(async (entries) => {
    if (!entries.some((entry) => entry.isIntersecting)) return;
    observer.disconnect();
    // After a failure the cells stay unknown, and opening the record shows the error.
    const record = await view.get('records/get', { topic: view.params.topic, topic_id, partition, offset }).catch(() => null);
    const whole = record && fieldsOf(record.value);
    if (whole) all.forEach((cell, index) => fill(cell, shown(whole.get(pointers[index]))));
  });
  for (const cell of all) observer.observe(cell);
  return all;
}

/**
 * @param {View} view
 * @returns {import('../ui.js').Column[]}
 */
export function fieldColumns(view) {
  const pointers = chosenFields(view);
  /** @type {WeakMap<object, HTMLElement[]>} A value is parsed once for all its columns. */
  const rows = new WeakMap();
  return pointers.map((pointer, index) => ({
    title: pointer,
    class: 'record-field',
    cell: (row) => (rows.get(row) ?? rows.set(row, cells(view, row, pointers)).get(row))?.[index],
  }));
}

/**
 * The fields that hold no object. Of an array, those of its first element.
 * @param {{ value: Data | null }[]} rows
 */
function offeredFields(rows) {
  /** @type {Set<string>} */
  const offered = new Set();
  for (const { value } of rows) {
    for (const [pointer, json] of fieldsOf(value)) {
      if (offered.size === OFFERED_MAX) return offered;
      if (!json.startsWith('{') && !/\n|\/[1-9]\d*(\/|$)|\/0$/.test(pointer)) offered.add(pointer);
    }
  }
  return offered;
}

/**
 * @param {View} view
 * @param {{ value: Data | null }[]} rows The listed records.
 * @param {() => void} onchange
 */
export function columnsDialog(view, rows, onchange) {
  const chosen = chosenFields(view);
  const offered = [...new Set([...chosen, ...offeredFields(rows)])];
  const boxes = offered.map((pointer, index) => checkbox(pointer, String(index), { checked: chosen.includes(pointer) }));
  formDialog({
    title: 'Fields as columns',
    submit: 'Apply',
    onsubmit: (values) => {
      const other = values.other.trim().replace(/^(?=[^/])/, '/');
      const pointers = new Set([...offered.filter((_, index) => values[index]), other].filter(Boolean));
      if (pointers.size > COLUMNS_MAX) throw new Error(`Choose at most ${COLUMNS_MAX} fields`);
      view.setQuery({ columns: [...pointers].join('\n') });
      onchange();
    },
  },
  boxes.length
    ? h('div', { class: 'record-fields scroll', role: 'group', 'aria-label': 'Fields of the listed values' }, boxes)
    : h('p', { class: 'muted' }, 'No listed value has JSON fields.'),
  field('Another field', input('other', { placeholder: '/items/1/price' }), 'A JSON pointer into the value.'));
}
