// The records of a topic: the search form, whose values are the URL's query.

import {
  button, card, changeButton, checkbox, field, fill, format, formValues, h, input, link, notice, searchBox, select, session, textarea,
} from '../ui.js';
import { chosenFields, columnsDialog } from './records-columns.js';
import { followRecord } from './records-detail.js';
import { exportDialog } from './records-dialogs.js';
import { produceDialog } from './records-produce.js';
import { Results } from './records-results.js';
import { partitionsPage, topicPage } from './topics.js';

/** @typedef {import('../ui.js').View} View */

const FILTERS = [
  'partitions', 'from', 'since', 'until', 'regex', 'fields', 'headers', 'key_is_base64', 'ignore_case', 'read_committed', 'raw',
  'remote',
];
const BLANK = Object.fromEntries(['text', 'key', 'order', ...FILTERS].map((name) => [name, '']));

/** @param {View} view */
function parameters({ params, query }) {
  /** @param {string} [text] */
  const lines = (text) => text?.split(/\r?\n/).filter(Boolean);
  return {
    topic: params.topic,
    partitions: query.partitions,
    order: query.order,
    from: query.from,
    since: query.since,
    until: query.until,
    [query.key_is_base64 ? 'key_base64' : 'key']: query.key,
    contains: lines(query.text),
    regex: lines(query.regex),
    fields: lines(query.fields),
    headers: lines(query.headers),
    ignore_case: Boolean(query.ignore_case),
    read_committed: Boolean(query.read_committed),
    remote: Boolean(query.remote),
    raw: Boolean(query.raw),
  };
}

/**
 * @param {View['query']} query
 * @param {() => void} clear
 */
function filterPanel(query, clear) {
  /** @type {(name: string, placeholder: string) => HTMLElement} */
  const text = (name, placeholder) => input(name, { value: query[name], placeholder });
  /** @type {(name: string, placeholder: string) => HTMLElement} */
  const list = (name, placeholder) => textarea(name, { value: query[name], placeholder, rows: 1 });
  /** @type {(label: string, name: string) => HTMLElement} */
  const option = (label, name) => checkbox(label, name, { checked: Boolean(query[name]) });
  return h('div', { class: 'stack record-filters', hidden: !FILTERS.some((name) => query[name]) },
    h('div', { class: 'fields' },
      field('Partitions', text('partitions', 'All, or 0, 3-5')),
      field('From offset', text('from', '1200 or -100')),
      field('Since', text('since', '2h, or a local time')),
      field('Until', text('until', '2026-01-31 13:00'))),
    h('div', { class: 'fields' },
      field('Regular expression', text('regex', 'refund(ed)?')),
      field('JSON fields', list('fields', '/items/*/price >= 90'), 'One per line, with = != < <= > >='),
      field('Headers', list('headers', 'trace=abc'), 'One per line')),
    h('div', { class: 'row' },
      option('Ignore case', 'ignore_case'), option('Committed only', 'read_committed'), option('Key is Base64', 'key_is_base64'),
      option('Search tiered storage', 'remote'),
      session.schema_registry && option('Match stored bytes (faster)', 'raw'),
      h('span', { class: 'grow' }), button('Clear', clear)));
}

/**
 * @param {View} view
 * @param {() => void} search
 */
function searchForm(view, search) {
  const form = h('form', { class: 'stack record-search', role: 'search' });
  const draw = () => {
    const { query } = view;
    const panel = filterPanel(query, () => {
      view.pushQuery(BLANK);
      draw();
      search();
    });
    /** @param {boolean} isOpen */
    const expand = (isOpen) => {
      panel.hidden = !isOpen;
      toggle.setAttribute('aria-expanded', String(isOpen));
    };
    const toggle = button('Filters', () => expand(Boolean(panel.hidden)), { icon: 'filter' });
    expand(!panel.hidden);
    const orders = [['', 'Newest first'], ['oldest', 'Oldest first']];
    fill(form, h('div', { class: 'toolbar' },
      searchBox('Text in key, value or headers', { name: 'text', value: query.text }),
      input('key', { value: query.key, placeholder: 'Exact key', 'aria-label': 'Exact key' }),
      select('order', orders, { value: query.order, 'aria-label': 'Order', onchange: () => form.requestSubmit() }),
      toggle,
      h('button', { class: 'button primary' }, 'Search')), panel);
  };
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    const values = formValues(form);
    // With its zone, a time means the same to everyone who opens the URL.
    for (const name of ['from', 'since', 'until']) values[name] = format.zoned(values[name]);
    view.pushQuery({ ...BLANK, ...values });
    search();
  });
  draw();
  return form;
}

/** @param {View} view */
function decodingNotice({ params, query }) {
  const needsDecoding = query.text || query.regex || query.fields || (query.key && !query.key_is_base64);
  if (!session.schema_registry || query.raw || !needsDecoding) return null;
  return notice('info', 'This search downloads the records to decode them',
    link('Search the stored bytes', ['topics', params.topic], { ...query, record: null, raw: 'on' }),
    ' if the data has no schema. That runs in the brokers, and is much faster.');
}

/** @param {View} view */
function recordsPage(view) {
  const region = h('div', { class: 'stack' });
  /** @type {Results | undefined} */
  let results;
  const toggleTail = () => {
    view.pushQuery({ tail: !view.query.tail });
    start();
  };
  const tail = button('Live tail', toggleTail, { icon: 'play' });
  const actions = h('div', { class: 'row' },
    tail,
    button('Columns', () => columnsDialog(view, results?.records ?? [], () => results?.updateColumns()), { icon: 'columns' }),
    button('Export', () => exportDialog(view, results?.records ?? [], chosenFields(view), results?.omission), { icon: 'download' }),
    changeButton('Produce', () => produceDialog(view), { icon: 'plus' }));
  const status = h('div', { class: 'row record-status' });
  const start = () => {
    results?.close();
    const isFiltered = ['text', 'key', ...FILTERS].some((name) => view.query[name]);
    results = new Results(view, parameters(view), isFiltered, status);
    fill(region, decodingNotice(view), results.notices, results.list, results.footer);
    tail.setAttribute('aria-pressed', String(Boolean(view.query.tail)));
    if (view.query.tail) results.tail();
    else results.search();
    // A tail goes on by itself. A search whose rows are all gone has to find out what is there now.
    results.watchDeletions(() => view.query.tail || start());
  };
  start();
  addEventListener('refresh', () => view.query.tail || start(), { signal: view.signal });
  followRecord(view);
  return topicPage(view, 'Records', searchForm(view, start), card({}, h('div', { class: 'toolbar' }, status, actions), region));
}

/** @type {import('../ui.js').Routes} */
export const routes = {
  // A sorted or paged URL is a bookmark of the partitions, which older releases show at this path.
  '/topics/:topic': (view) => (view.query.sort || view.query.page ? partitionsPage(view) : recordsPage(view)),
  '/topics/:topic/records': recordsPage,
};
