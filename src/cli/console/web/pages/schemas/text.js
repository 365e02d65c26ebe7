// The text of a schema, alone or compared with another version.

import { indent, isJson } from '../../json.js';
import { badge, empty, format, h, multiline, notice } from '../../ui.js';
import { colour } from './colours.js';
import { diff } from './diff.js';

/** @typedef {{ name: string, subject: string, version: number }} Reference */
/** @typedef {{ id: number, version: number, format: string, schema: string, references: Reference[] }} Schema */

/** @type {Record<string, string>} */
export const FORMATS = { avro: 'Avro', protobuf: 'Protobuf', json: 'JSON Schema' };

const JOINED_CHARS_MAX = 90;
const CONTEXT_LINES = 5;
const SHOWN_LINES_MAX = 10_000;

/** @param {Reference} reference */
export const referenceLine = ({ name, subject, version }) => `${name}=${subject}:${version}`;

/**
 * Indents JSON, with each short field on one line.
 * @param {Schema} schema
 */
export function lines({ schema }) {
  if (!isJson(schema)) return schema.trimEnd().split(/\r?\n/);
  const result = [];
  const starts = [];
  for (const line of indent(schema).map((token) => token.text).join('').split('\n')) {
    if (/[[{]$/.test(line)) starts.push(result.length);
    result.push(line);
    if (!/^ *[\]}]/.test(line)) continue;
    const start = starts.pop() ?? 0;
    if (starts.length < 2 || result.length - start > JOINED_CHARS_MAX) continue;
    const inside = result.slice(start + 1, -1).map((it) => it.trim()).join(' ');
    if (inside.length <= JOINED_CHARS_MAX) result.splice(start, Infinity, result[start] + inside + line.trim());
  }
  return result;
}

/**
 * @param {'div' | 'ins' | 'del'} tag
 * @param {(number | undefined)[]} indexes
 * @param {import('./colours.js').Token[]} tokens
 */
function row(tag, indexes, tokens) {
  const numbers = indexes.map((index) => h('i', { 'data-number': index === undefined ? '' : index + 1 }));
  const parts = tokens.map(({ text, kind }) => (kind ? h('span', { class: `syntax-${kind}` }, multiline(text)) : multiline(text)));
  return h(tag, null, numbers, h('code', null, parts));
}

/**
 * @template T
 * @param {string} label
 * @param {T[]} items
 * @param {(item: T, index: number) => Node} draw
 */
function listing(label, items, draw) {
  return [
    items.length > SHOWN_LINES_MAX && notice('warn', `Only the first ${format.number(SHOWN_LINES_MAX)} lines are shown`),
    h('div', { class: 'schema-text scroll', role: 'group', 'aria-label': label, tabindex: 0 }, items.slice(0, SHOWN_LINES_MAX).map(draw)),
  ];
}

/** @param {Schema} schema */
export const source = (schema) => listing('Definition', colour(lines(schema), schema.format), (tokens, index) => row('div', [index], tokens));

/**
 * Includes the references, since two versions may differ only in those.
 * @param {Schema[]} schemas The version before and the version after.
 */
export function differences(...schemas) {
  const [old, current] = schemas.map((it) => [
    ...colour(lines(it), it.format), ...it.references.map((reference) => [{ text: `reference ${referenceLine(reference)}` }]),
  ]);
  // A field is not changed by the comma that precedes a new one.
  const [left, right] = [old, current].map((all) => all.map((tokens) => tokens.map(({ text }) => text).join('').replace(/,$/, '')));
  const pairs = diff(left, right);
  const [added, removed] = [pairs.length - old.length, pairs.length - current.length];
  if (!added && !removed) return empty('No differences', 'The text and the references are the same.', { icon: 'check' });
  const isShown = pairs.map((_, at) =>
    pairs.slice(Math.max(at - CONTEXT_LINES, 0), at + CONTEXT_LINES + 1).some((it) => it.before === undefined || it.after === undefined));
  const shown = [...pairs.keys()].filter((at) => isShown[at] || isShown[at - 1] !== false);
  return [
    h('div', { class: 'row' }, badge(`${format.number(added)} added`, 'ok'), badge(`${format.number(removed)} removed`, 'bad')),
    listing('Differences', shown, (at) => {
      const { before, after } = pairs[at];
      if (!isShown[at]) return h('div', { class: 'schema-gap muted small' }, 'Unchanged lines');
      if (after === undefined) return row('del', [before, after], old[before ?? 0]);
      return row(before === undefined ? 'ins' : 'div', [before, after], current[after]);
    }),
  ];
}
