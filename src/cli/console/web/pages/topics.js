// The list of topics, and a topic's tabs and actions.

import {
  ApiError, card, change, changeButton, confirmByName, empty, field, fill, format, formDialog, h, href, input, link, navigate,
  notice, page, pagedTable, session, stat, stats, tabs, textarea,
} from '../ui.js';
import { choice, detail, settingsCard, tag } from './common.js';
import { topicConsumers } from './groups.js';
import { partitionsField, positionFields, previewDialog } from './preview.js';
import { topicAcls } from './security.js';
import { topicTransactions } from './transactions.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('../ui.js').Column} Column */

/** Settings rarely change, and a change in the console shows at once. */
const POLICY_POLL_MS = 30_000;

/** @param {any} topic */
function health({ offline, out_of_sync: behind, records }) {
  if (offline) return tag(`${format.number(offline)} offline`, 'bad');
  if (behind) return tag(`${format.number(behind)} out of sync`, 'warn');
  // A leader has not responded. Without a controller, the metadata would not show that it is down.
  return records === null ? tag('unknown') : tag('in sync', 'ok');
}

/** @param {{ partitions?: number, replication_factor?: number }} topic */
function sizeFields({ partitions, replication_factor: factor }) {
  const common = { type: 'number', placeholder: 'Default', required: Boolean(partitions) };
  return h('div', { class: 'fields' },
    field('Partitions', input('partitions', { ...common, min: partitions ?? 1, value: partitions })),
    field('Replication factor', input('replication_factor', { ...common, min: 1, value: factor })));
}

function createTopic() {
  formDialog({
    title: 'Create topic',
    submit: 'Create',
    onsubmit: async (values) => {
      const topic = values.topic.trim();
      await change('topics/create', { ...values, topic });
      navigate(['topics', topic]);
      return `Created ${topic}`;
    },
  },
  field('Name', input('topic', { required: true }), 'Letters, digits, dots, hyphens and underscores.'),
  sizeFields({}),
  field('Settings', textarea('settings', { placeholder: 'retention.ms=3d\ncleanup.policy=compact' }), 'Optional, one per line.'));
}

/** @param {View} view */
async function resizeTopic(view) {
  const current = await view.get('topics/summary', view.params);
  formDialog({
    title: 'Resize topic',
    submit: 'Save',
    onsubmit: async (values) => {
      const changed = Object.entries(values).filter(([name, value]) => Number(value) !== current[name]);
      if (!changed.length) return undefined;
      await change('topics/alter', { topic: current.topic, ...Object.fromEntries(changed) });
      return `Resized ${current.topic}`;
    },
  },
  sizeFields(current),
  h('p', { class: 'muted small' },
    'Partitions cannot be removed, and adding some sends existing keys to other partitions. New replicas are copied in the background.'));
}

/** @param {string} topic */
function deleteTopic(topic) {
  confirmByName({
    title: 'Delete topic',
    submit: 'Delete',
    name: topic,
    onsubmit: async () => {
      await change('topics/delete', { topic });
      navigate(['topics']);
      return `Deleted ${topic}`;
    },
  }, 'This deletes the topic and all its records. It cannot be undone.');
}

/** @param {View} view */
function deleteRecords(view) {
  const { topic } = view.params;
  /** @param {any[]} rows */
  const deleted = (rows) => rows.reduce((sum, row) => sum + BigInt(row.after) - BigInt(row.before), 0n);
  previewDialog({
    title: 'Delete records',
    name: topic,
    columns: [
      { title: 'Partition', cell: (row) => `${topic}-${row.partition}` },
      { title: 'New start offset', numeric: true, optional: true, cell: (row) => format.number(row.after) },
      { title: 'Deleted', numeric: true, cell: (row) => format.number(deleted([row])) },
      { title: 'Kept', numeric: true, cell: (row) => format.number(BigInt(row.end) - BigInt(row.after)) },
    ],
    preview: (values) => view.get('topics/preview-trim', { topic, ...values }),
    submit: (rows) => `Delete ${format.count(deleted(rows), 'record')}`,
    apply: (plan) => change('topics/trim', { topic, ...plan }).then(() => 'Deleted the records'),
  },
  h('p', null, 'This deletes the oldest records, even if no group has read them. It cannot be undone. Counts are estimated from offsets.'),
  partitionsField(),
  positionFields('Range', [['time', 'Before a time'], ['offset', 'Before an offset'], ['back', 'All but the last'], ['latest', 'Everything']]));
}

/** @param {View} view */
function listPage(view) {
  const actions = changeButton('Create topic', createTopic, { kind: 'primary', icon: 'plus' });
  /** @param {any} row */
  const path = ({ topic }) => (view.query.show === 'unhealthy' ? ['topics', topic, 'partitions'] : ['topics', topic]);
  return page({ title: 'Topics', actions }, card({}, pagedTable(view, {
    label: 'Topics',
    filter: 'Filter topics',
    controls: choice(view, 'show', [['', 'Regular'], ['internal', 'Internal'], ['unhealthy', 'Unhealthy']]),
    load: (range) => view.get('topics/list', { show: view.query.show, ...range }),
    get empty() {
      if (view.query.show === 'unhealthy') return empty('No unhealthy topics', 'Every partition has a leader and a full ISR.', { icon: 'check' });
      return empty('No topics', 'Topics appear here if you have permission to describe them.', { icon: 'topics' });
    },
    onrow: (row) => navigate(path(row)),
    columns: [
      { title: 'Topic', sort: 'topic', cell: (row) => link(row.topic, path(row)) },
      { title: 'Health', cell: health },
      { title: 'Partitions', sort: 'partitions', numeric: true, optional: true, cell: (row) => format.number(row.partitions) },
      { title: 'Replicas', sort: 'replication_factor', numeric: true, optional: true, cell: (row) => row.replication_factor },
      { title: 'Records', sort: 'records', numeric: true, optional: true, cell: (row) => format.number(row.records) },
      { title: 'Size', sort: 'size_bytes', numeric: true, cell: (row) => format.bytes(row.size_bytes) },
    ],
  })));
}

/**
 * The limits of a retention. A negative value is no limit.
 * @param {string} ms
 * @param {string} bytes
 */
function retention(ms, bytes) {
  /** @param {string} value */
  const isLimit = (value) => Number(value) >= 0 && Number(value) < 2 ** 63;
  return [isLimit(ms) && format.duration(ms), isLimit(bytes) && `${format.bytes(bytes)} per partition`].filter(Boolean).join(' or ') || 'unlimited';
}

/** @param {Record<string, string>} settings */
function policyFacts(settings) {
  const policies = settings['cleanup.policy']?.match(/\w+/g)?.map(String) ?? [];
  const names = ['retention.ms', 'retention.bytes'];
  const [ms, bytes] = names.map((name) => settings[name]);
  const [localMs, localBytes] = names.map((name) => (settings[`local.${name}`] === '-2' ? settings[name] : settings[`local.${name}`]));
  const withoutDeletion = policies.includes('compact') ? 'the last record of each key' : 'unlimited';
  return Object.entries({
    Retention: policies.includes('delete') ? retention(ms, bytes) : withoutDeletion,
    ...(settings['remote.storage.enable'] === 'true' && { 'Local retention': retention(localMs, localBytes) }),
    'Cleanup policy': policies.join(', ') || 'none',
  });
}

/**
 * A topic's retention and cleanup policy. The open tab reports a missing topic or an outage.
 * @param {View} view
 */
function policy(view) {
  const line = h('div', { class: 'topic-policy', role: 'group', 'aria-label': 'Retention and cleanup policy' });
  view.poll(() => view.get('settings/list', { topic: view.params.topic, limit: 500 }), ({ rows }) => {
    const settings = Object.fromEntries(rows.map((/** @type {any} */ row) => [row.name, row.value]));
    fill(line, policyFacts(settings).map(([name, value]) => [h('span', null, `${name} `, h('strong', null, value)), ' ']));
  }, (error) => {
    if (error instanceof ApiError && error.status === 403) fill(line, 'Retention and cleanup policy require DescribeConfigs on the topic.');
  }, POLICY_POLL_MS);
  return line;
}

/**
 * The heading and tabs of a topic, above the content of one tab.
 * @param {View} view
 * @param {string} tab
 * @param {import('../ui.js').Child[]} children
 */
export function topicPage(view, tab, ...children) {
  const { topic } = view.params;
  const actions = [
    changeButton('Resize', () => resizeTopic(view), { icon: 'edit' }),
    changeButton('Delete records', () => deleteRecords(view), { kind: 'danger' }),
    changeButton('Delete topic', () => deleteTopic(topic), { kind: 'danger', icon: 'trash' }),
  ];
  const url = href(['topics', topic]);
  const names = ['Records', 'Partitions', 'Consumers', ...session.schema_registry ? ['Schemas'] : [], 'Settings', 'ACLs', 'Transactions'];
  return page({ title: topic, subtitle: policy(view), crumbs: [link('Topics', ['topics'])], actions },
    tabs(names.map((name, index) => [name, index ? `${url}/${name.toLowerCase()}` : url]), tab),
    children);
}

/** @param {any} partition */
function replicas({ replicas: all, isr, lag }) {
  return all.map((/** @type {number} */ id) =>
    isr.includes(id) ? tag(id) : tag(`${id}: ${lag[id] ? `${format.compact(lag[id])} behind` : 'out of sync'}`, 'warn'));
}

/** @type {Column[]} */
const PARTITION_COLUMNS = [
  { title: 'Partition', sort: 'partition', cell: (row) => row.partition },
  { title: 'Leader', sort: 'leader', cell: (row) => (row.leader < 0 ? tag('none', 'bad') : row.leader) },
  { title: 'Replicas', class: 'nowrap', cell: replicas },
  { title: 'Start offset', sort: 'log_start_offset', numeric: true, optional: true, cell: (row) => format.number(row.log_start_offset) },
  { title: 'End offset', sort: 'end_offset', numeric: true, cell: (row) => format.number(row.end_offset) },
  { title: 'Size', sort: 'leader_bytes', numeric: true, optional: true, cell: (row) => format.bytes(row.leader_bytes) },
];

/**
 * The status of the leader, and the problems of all replicas.
 * @param {any} partition
 */
function compaction({ compaction: byBroker, leader }) {
  const status = byBroker?.[leader];
  const problems = Object.entries(byBroker ?? {}).map(([id, it]) => {
    const problem = it?.error ?? (it?.undecodable_batches > 0 && `undecodable batches: ${it.undecodable_batches}`);
    return problem && h('div', { class: 'tone bad small' }, `Broker ${id}: ${problem}`);
  });
  if (!status) return [format.MISSING, problems];
  const last = status.last_pass_ms && `Clean below ${format.number(status.clean_offset)} since ${format.time(status.last_pass_ms).slice(0, -4)}`;
  return [`${format.percent(status.dirty_ratio)} dirty, ${format.bytes(status.backlog_bytes)} to compact`, detail(last ?? 'Not compacted yet'), problems];
}

/**
 * @param {number | null | undefined} start
 * @param {number} end
 */
function offsets(start, end) {
  if (start === null || start === undefined) return format.MISSING;
  return BigInt(start) < BigInt(end) ? `${format.number(start)} to ${format.number(String(BigInt(end) - 1n))}` : 'Empty';
}

/** @param {any} partition */
function uploadLag({ tiered_storage: it }) {
  if (!it?.lag_bytes) return it?.lag_bytes === 0 ? 'None' : format.MISSING;
  return [format.duration(it.lag_ms), detail(`${format.bytes(it.lag_bytes)} to upload`), it.error && h('div', { class: 'tone bad small' }, it.error)];
}

/** @type {Column[]} */
const TIER_COLUMNS = [
  {
    title: 'Remote',
    cell: ({ tiered_storage: it }) => [offsets(it?.remote_start_offset, it?.remote_end_offset), detail(format.bytes(it?.remote_bytes))],
  },
  { title: 'Local', optional: true, cell: ({ tiered_storage: it }) => offsets(it?.local_start_offset, it?.local_end_offset) },
  { title: 'Upload lag', cell: uploadLag },
];

/** @param {any} state */
function importNotice({ kind, source_cluster_id: source, halted }) {
  const [title, effect] = kind === 'mirror'
    ? [`Mirroring cluster ${source}`, 'The topic is read-only until the cutover.']
    : [`Restoring a backup of cluster ${source}`, 'The topic is unavailable until the restore has finished.'];
  return notice(halted ? 'bad' : 'info', title, effect, halted && ` Halted: ${halted}`);
}

/** @param {View} view */
export function partitionsPage(view) {
  let isCompacted = false;
  let isTiered = false;
  const partitions = card({ title: 'Partitions' }, pagedTable(view, {
    label: 'Partitions',
    load: async (range) => {
      const data = await view.get('topics/partitions', { ...view.params, ...range });
      isCompacted = Boolean(data.rows[0]?.compaction);
      isTiered = Boolean(data.rows[0]?.tiered_storage);
      return data;
    },
    above: (data) => data.import && importNotice(data.import),
    get columns() {
      if (isTiered) return [...PARTITION_COLUMNS, ...TIER_COLUMNS];
      return isCompacted ? [...PARTITION_COLUMNS, { title: 'Compaction', class: 'topic-compaction', cell: compaction }] : PARTITION_COLUMNS;
    },
  }));
  return topicPage(view, 'Partitions', view.live(() => view.get('topics/summary', view.params), (topic) => [
    stats(
      stat('Partitions', format.number(topic.partitions), { detail: health(topic) }),
      stat('Replication factor', topic.replication_factor, { detail: 'copies of each partition' }),
      stat('Records', format.number(topic.records), { detail: 'estimated from offsets' }),
      stat('Size', format.bytes(topic.size_bytes), { detail: 'of one copy on disk' })),
    partitions,
  ]));
}

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/topics': listPage,
  '/topics/:topic/partitions': partitionsPage,
  '/topics/:topic/consumers': (view) => topicPage(view, 'Consumers', topicConsumers(view)),
  '/topics/:topic/acls': (view) => topicPage(view, 'ACLs', topicAcls(view)),
  '/topics/:topic/settings': (view) => topicPage(view, 'Settings', settingsCard(view)),
  '/topics/:topic/transactions': (view) => topicPage(view, 'Transactions', topicTransactions(view)),
};
