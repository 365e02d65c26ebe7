// The users, clients, topics and partitions that cost the cluster the most.

import { card, empty, format, h, href, link, meter, notice, page, table, tabs } from '../ui.js';
import { detail, incomplete } from './common.js';
import { micros } from './latency/labels.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('../ui.js').Column} Column */

const POLL_MS = 2000;
const LABELS = ['user', 'client', 'connection', 'topic', 'partition'];
/** These stand for several names, so they do not open. */
const UNNAMED = ['(other)', '(hidden)'];
/** @type {Record<string, string>} */
const TITLES = { user: 'Users', client: 'Clients', connection: 'Connections', topic: 'Topics', partition: 'Partitions' };

/** @param {any} source The labels that it has. */
const labelsOf = (source) => Object.fromEntries(LABELS.map((name) => [name, source[name]]).filter(([, value]) => value || value === 0));

/**
 * The groupings that a filter leaves. Partitions are not counted by client.
 * @param {Record<string, string>} filter
 */
function groupings(filter) {
  const excluded = 'partition' in filter ? ['client', 'connection', 'topic'] : (filter.client || filter.connection) && ['partition'];
  return LABELS.filter((name) => !(name in filter) && !(excluded || []).includes(name));
}

/**
 * @param {any} row
 * @param {string} by
 * @param {Record<string, string>} filter
 */
function nameCell(row, by, filter) {
  const name = by === 'partition' && row.partition !== null ? `${row.topic}/${row.partition}` : row[by === 'partition' ? 'topic' : by];
  const opens = name && !LABELS.some((label) => UNNAMED.includes(row[label]));
  const owners = { client: [row.user], connection: [row.user, row.client] }[by] ?? [];
  const text = name || h('span', { class: 'muted' }, `No ${by === 'client' ? 'client id' : 'topic'}`);
  return [opens ? link(text, ['top'], { ...filter, ...labelsOf(row) }) : text, detail([...owners, ...row.software].filter(Boolean).join(' · '))];
}

/**
 * @param {number} bytes
 * @param {number} records
 */
const traffic = (bytes, records) => (bytes > 0 ? [`${format.bytes(bytes)}/s`, detail(`${format.compact(Math.round(records))} records/s`)] : null);

/**
 * @param {string} title
 * @param {string} key
 * @returns {Column}
 */
const shareColumn = (title, key) => ({ title, numeric: true, cell: (row) => [format.percent(row[key]), h('div', null, meter(row[key], title))] });

/**
 * @param {any} data
 * @param {Record<string, string>} filter
 * @returns {Column[]}
 */
function columns({ by, rows }, filter) {
  /** @type {(key: string, column: Column) => Column[]} */
  const ifAny = (key, column) => (rows.some((/** @type {any} */ row) => row[key] > 0) ? [column] : []);
  return [
    { title: TITLES[by].slice(0, -1), cell: (row) => nameCell(row, by, filter) },
    shareColumn('Shard time', 'shard_share'),
    shareColumn('Drive', 'drive_share'),
    { title: 'Requests/s', numeric: true, cell: (row) => format.compact(Number(row.requests_per_s.toPrecision(3))) },
    { title: 'In', numeric: true, cell: (row) => traffic(row.produce_bytes_per_s, row.produce_records_per_s) },
    { title: 'Out', numeric: true, optional: true, cell: (row) => traffic(row.fetch_bytes_per_s, row.fetch_records_per_s) },
    ...ifAny('cross_rack_bytes_per_s', { title: 'Across racks', numeric: true, optional: true, cell: (row) => `${format.bytes(row.cross_rack_bytes_per_s)}/s` }),
    {
      title: 'Records per batch',
      numeric: true,
      optional: true,
      cell: (row) => row.records_per_batch && [format.number(Number(row.records_per_batch.toPrecision(3))), detail(`acks=${row.acks} · ${row.codecs}`)],
    },
    ...ifAny('errors_per_s', { title: 'Errors/s', numeric: true, cell: (row) => format.compact(row.errors_per_s) }),
    ...ifAny('throttled_seconds_per_s', { title: 'Throttled', numeric: true, cell: (row) => format.percent(row.throttled_seconds_per_s) }),
    { title: 'p99', numeric: true, cell: (row) => row.p99_us && [micros(row.p99_us), detail(`p50 ${micros(row.p50_us)}`)] },
  ];
}

/** @param {any} finding Its text quotes names with backticks. */
function findingNotice(finding) {
  const text = `${finding.text.replace(/^[a-z]/, (/** @type {string} */ first) => first.toUpperCase())}. `;
  const parts = text.split('`').map((part, index) => (index % 2 ? h('code', null, part) : part));
  return notice('warn', [parts, link('Open', ['top'], labelsOf(finding))]);
}

/** @param {any} keys */
function keysCard({ records, frequent, error }) {
  return card({ title: 'Most frequent keys', subtitle: !error && `Of the newest ${format.count(records, 'record')}.` }, table({
    label: 'Keys',
    empty: error ? empty('The keys cannot be read', format.sentence(error), { icon: 'lock' }) : empty('The newest records have no keys'),
    columns: [{ title: 'Key', class: 'mono', cell: (row) => row.key }, shareColumn('Records', 'share')],
  }, frequent));
}

/** @param {View} view */
function topPage(view) {
  const filter = labelsOf(view.query);
  const names = Object.entries(filter).map(([name, value]) => `${name} ${value}`).join(', ');
  const region = view.live(() => view.get('top', { ...filter, by: view.query.by }), (data) => [
    data.findings.map(findingNotice),
    incomplete(data),
    data.own_clients_only && notice('info', 'These are your own clients. Other users need Describe on the cluster.'),
    tabs(groupings(filter).map((by) => [TITLES[by], href(['top'], { ...filter, by })]), TITLES[data.by]),
    card({}, table({ label: TITLES[data.by], columns: columns(data, filter), empty: empty('No requests in the last seconds') }, data.rows)),
    data.keys && keysCard(data.keys),
  ], POLL_MS);
  const subtitle = 'The last five seconds, ranked by the shares of the shards’ time and of the drives’ work.';
  return page(names ? { title: names.replace(/^./, (first) => first.toUpperCase()), subtitle, crumbs: [link('Top', ['top'])] } : { title: 'Top', subtitle }, region);
}

/** @type {import('../ui.js').Routes} */
export const routes = { '/top': topPage };
