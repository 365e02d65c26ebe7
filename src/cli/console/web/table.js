// Tables, with filtering, sorting and pagination that the URL remembers.

import { h } from './dom.js';
import { MISSING, number } from './format.js';
import { icon } from './icons.js';
import { button, empty } from './widgets.js';

/** @typedef {import('./dom.js').Child} Child */

/**
 * @typedef {object} Column
 * @property {string} title Empty for a last column of buttons.
 * @property {(row: any) => Child} cell Null and undefined are shown as a dash.
 * @property {boolean} [numeric] Aligned to the right.
 * @property {boolean} [optional] Hidden in a narrow window.
 * @property {string} [class]
 * @property {string} [sort] The key by which the route of a `pagedTable` sorts.
 */

/**
 * @typedef {object} TableOptions
 * @property {string} label The accessible name, a plural such as "Topics".
 * @property {Column[]} columns
 * @property {Child} [empty] Shown instead of a table without rows.
 * @property {(row: any) => void} [onrow] A click on a row. For the keyboard, the row also needs a link or button.
 */

const PAGE_ROWS = 50;
const TYPING_PAUSE_MS = 150;

/** @param {Column} column */
function classes(column) {
  const names = [column.class, column.numeric && 'numeric', column.optional && 'optional', !column.title && 'actions'];
  return names.filter(Boolean).join(' ') || null;
}

/**
 * @param {TableOptions} options
 * @param {unknown} row
 */
export function tableRow({ columns, onrow }, row) {
  /** @param {MouseEvent & { target: Element }} event */
  const onclick = (event) => !event.target.closest('a, button') && getSelection()?.isCollapsed && onrow?.(row);
  const cells = columns.map((column) => h('td', { class: classes(column) }, column.cell(row) ?? (column.title && MISSING)));
  return h('tr', onrow && { class: 'clickable', onclick }, cells);
}

/** @typedef {{ sort?: string, descending: boolean }} Order */
/** @typedef {Order & { onsort: (order: Order) => void }} Sorting */

/**
 * The first click on a numeric column puts its largest values first.
 * @param {Column} column
 * @param {Sorting} [sorting]
 */
function heading(column, sorting) {
  const { title, sort, numeric = false } = column;
  const attributes = { scope: 'col', class: classes(column), 'aria-label': title ? null : 'Actions' };
  if (!sort || !sorting) return h('th', attributes, title);
  const isSorted = sort === sorting.sort;
  const onclick = () => sorting.onsort({ sort, descending: isSorted ? !sorting.descending : numeric });
  const direction = sorting.descending ? 'descending' : 'ascending';
  return h('th', { ...attributes, 'aria-sort': isSorted ? direction : null }, h('button', { type: 'button', onclick }, title, icon('down')));
}

/**
 * @param {TableOptions} options
 * @param {unknown[]} rows
 * @param {Sorting} [sorting]
 * @returns {Child}
 */
export function table(options, rows, sorting) {
  if (!rows.length) return options.empty ?? empty(`No ${options.label.toLowerCase()}`);
  const titles = options.columns.map((column) => heading(column, sorting));
  return h('div', { class: 'table scroll' },
    h('table', { 'aria-label': options.label },
      h('thead', null, h('tr', null, titles)),
      h('tbody', null, rows.map((row) => tableRow(options, row)))));
}

/**
 * A text box that the key `/` focuses.
 * @param {string} label
 * @param {Record<string, unknown>} attributes
 */
export function searchBox(label, attributes) {
  const fixed = { type: 'search', placeholder: label, 'aria-label': label, autocomplete: 'off', spellcheck: 'false' };
  return h('div', { class: 'search' }, icon('search'), h('input', { ...fixed, ...attributes }));
}

/**
 * @param {number} page Counted from 1.
 * @param {number} total Rows on all pages.
 * @param {(page: number) => void} open
 */
function pager(page, total, open) {
  const end = Math.min(page * PAGE_ROWS, total);
  return h('div', { class: 'row pager' },
    h('span', { class: 'grow muted small' }, `${number((page - 1) * PAGE_ROWS + 1)}–${number(end)} of ${number(total)}`),
    button('Previous page', () => open(page - 1), { icon: 'left', iconOnly: true, disabled: page === 1 }),
    button('Next page', () => open(page + 1), { icon: 'right', iconOnly: true, disabled: end === total }));
}

/**
 * @typedef {object} Paging
 * @property {(range: Order & { filter: string, offset: number, limit: number }) => Promise<any>} load Returns `{ rows, total }`.
 * @property {string} [filter] The label of the filter box, if there is one.
 * @property {Child} [controls] Shown beside the filter box.
 * @property {(data: any) => Child} [above] Shown above the rows, for warnings.
 * @property {number} [everyMs]
 */

/**
 * A table that polls one page of rows. It belongs in a `card`.
 * @param {import('./view.js').View} view
 * @param {TableOptions & Paging} options
 */
export function pagedTable(view, options) {
  const load = async () => {
    const filter = view.query.filter ?? '';
    const order = { sort: view.query.sort, descending: Boolean(view.query.descending) };
    const wanted = Math.max(parseInt(view.query.page ?? '') || 1, 1);
    /** @param {number} page */
    const fetchPage = (page) => options.load({ filter, ...order, offset: (page - 1) * PAGE_ROWS, limit: PAGE_ROWS });
    const data = await fetchPage(wanted);
    // Deletions can remove the last page.
    const page = Math.min(wanted, Math.ceil(data.total / PAGE_ROWS) || 1);
    return { filter, order, page, data: page === wanted ? data : await fetchPage(page) };
  };
  /** @param {number} page */
  const open = (page) => {
    view.setQuery({ page: page > 1 && page });
    region.reload();
  };
  /** @param {Order} order */
  const onsort = (order) => {
    view.setQuery(order);
    open(1);
  };
  const region = view.live(load, ({ filter, order, page, data }) => [
    options.above?.(data),
    filter && !data.rows.length
      ? empty('No matches', `Nothing contains “${filter}”.`, { icon: 'search' })
      : table(options, data.rows, { ...order, onsort }),
    data.total > PAGE_ROWS && pager(page, Number(data.total), open),
  ], options.everyMs);
  let timer = 0;
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    view.setQuery({ filter: target.value });
    clearTimeout(timer);
    timer = setTimeout(open, TYPING_PAUSE_MS, 1);
  };
  const box = options.filter && searchBox(options.filter, { value: view.query.filter, oninput });
  const toolbar = h('div', { class: 'toolbar' }, box, options.controls);
  return Object.assign(h('div', { class: 'stack' }, toolbar, region), { reload: region.reload });
}
