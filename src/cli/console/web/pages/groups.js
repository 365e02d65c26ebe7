// Classic, consumer, share and streams groups: lag and its trend, members, settings and offset resets.

import {
  card, change, changeButton, confirmByName, empty, field, fill, format, h, href, input, link,
  navigate, notice, page, pagedTable, select, session, sparkline, stat, stats, tabs,
} from '../ui.js';
import { choice, detail, incomplete, partitionList, rowButton, settingsCard, tag, topicLink } from './common.js';
import { partitionsField, positionFields, previewDialog } from './preview.js';
import { catchUpMs, direction } from './trend.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('../ui.js').Column} Column */

const TREND_SAMPLES = 40;
/** A group that has not been visible for this long starts a new trend. */
const TREND_GAP_MS = 20_000;

/** @type {Map<string, { time: number, samples: { time: number, lag: number | null, hasMembers: boolean }[] }>} */
const trends = new Map();

/**
 * Records the lag of a group, and adds its recent lags as `trend`, and the time until it has caught up.
 * @param {any} group
 * @param {string} [topic] Set if the lag is that of one topic.
 */
function withTrend(group, topic) {
  const [key, time] = [JSON.stringify([session.user, group.group, topic]), performance.now()];
  for (const [other, trend] of trends) if (time - trend.time > TREND_GAP_MS) trends.delete(other);
  // The sum of only some partitions would look like progress.
  const isKnown = (group.lag ?? null) !== null && !group.partitions_without_lag;
  const sample = { time, lag: isKnown ? Number(group.lag) : null, hasMembers: group.members > 0 };
  const samples = [...(trends.get(key)?.samples ?? []), sample].slice(-TREND_SAMPLES);
  trends.set(key, { time, samples });
  // Offsets are reset only without members, and a reset is no rate of consumption.
  const consumed = samples.map(({ lag, hasMembers }) => (hasMembers ? lag : null));
  return { ...group, trend: samples.map(({ lag }) => lag), catch_up_ms: catchUpMs(consumed, samples.map((it) => it.time)) };
}

/**
 * Only the cluster's health decides on a warning: any lag rises between two commits.
 * @param {{ trend: (number | null)[], is_behind: boolean }} group
 */
function trendLine({ trend, is_behind: isBehind }) {
  if (trend.every((lag) => lag === null)) return null;
  const found = direction(trend);
  const calm = found === 'falling' ? 'ok' : 'neutral';
  const line = sparkline(trend, found ? `Lag is ${found}` : 'Recent lag', isBehind ? 'warn' : calm);
  return h('span', { class: 'muted small nowrap' }, line, ' ', h('span', { class: 'trend', 'aria-hidden': true }, found));
}

/** @param {any} group */
const lagText = ({ lag = null, partitions_without_lag: unknown }) => `${lag !== null && unknown ? '≥ ' : ''}${format.number(lag)}`;

/** @param {{ state: string }} group */
function stateBadge({ state }) {
  if (state === 'Stable') return tag(state, 'ok');
  return tag(state, state === 'Empty' || state === 'Dead' ? 'neutral' : 'warn');
}

/** @param {{ is_behind: boolean }} group */
const behindBadge = (group) => group.is_behind && [' ', tag('behind', 'warn')];

/** @type {Column[]} */
const GROUP_COLUMNS = [
  { title: 'Group', sort: 'group', cell: (row) => link(row.group, ['groups', row.group]) },
  { title: 'State', sort: 'state', cell: (row) => [stateBadge(row), behindBadge(row)] },
  { title: 'Type', sort: 'type', optional: true, class: 'nowrap', cell: (row) => row.type },
  { title: 'Topics', optional: true, cell: (row) => row.first_topic && [row.first_topic, row.topic_count > 1 && ` and ${row.topic_count - 1} more`] },
  { title: 'Members', sort: 'members', numeric: true, optional: true, cell: (row) => format.number(row.members) },
  { title: 'Lag', sort: 'lag', numeric: true, cell: lagText },
  { title: 'Trend', optional: true, cell: trendLine },
];

/**
 * @param {{ rows: unknown[] }} list
 * @param {string} [topic]
 */
const withTrends = (list, topic) => ({ ...list, rows: list.rows.map((row) => withTrend(row, topic)) });

/** @param {View} view Its parameters name a topic. */
export function topicConsumers(view) {
  const subtitle = 'Groups with a commit or an assignment in this topic, and their lag in it.';
  return card({ title: 'Consumer groups', subtitle }, pagedTable(view, {
    label: 'Groups',
    filter: 'Filter groups',
    load: async (range) => withTrends(await view.get('groups/of-topic', { ...view.params, ...range }), view.params.topic),
    above: incomplete,
    empty: empty('No groups', 'Consumers without a group are not listed, nor are groups that you may not describe.', { icon: 'groups' }),
    onrow: (row) => navigate(['groups', row.group]),
    columns: GROUP_COLUMNS.filter(({ title }) => title !== 'Topics'),
  }));
}

/** @param {View} view */
function listPage(view) {
  return page({ title: 'Groups' }, card({}, pagedTable(view, {
    label: 'Groups',
    filter: 'Filter groups',
    controls: choice(view, 'type', [['', 'All'], ['classic', 'Classic'], ['consumer', 'Consumer'], ['share', 'Share'], ['streams', 'Streams']]),
    load: async (range) => withTrends(await view.get('groups/list', { type: view.query.type, ...range })),
    above: incomplete,
    empty: empty('No groups', 'A group appears when a consumer joins it, if you have permission to describe it.', { icon: 'groups' }),
    onrow: (row) => navigate(['groups', row.group]),
    columns: GROUP_COLUMNS,
  })));
}

/** @param {any} row */
function effect({ before, after, skipped }) {
  if (BigInt(skipped) > 0) return tag(`skips ${format.number(skipped)}`, 'warn');
  if (before === null) return 'first commit';
  const reread = BigInt(before) - BigInt(after);
  return reread ? tag(`rereads ${format.number(reread)}`, 'info') : 'unchanged';
}

/** @type {Column[]} */
const PREVIEW_COLUMNS = [
  { title: 'Partition', cell: (row) => `${row.topic}-${row.partition}` },
  { title: 'Before', numeric: true, cell: (row) => format.number(row.before) },
  { title: 'After', numeric: true, cell: (row) => format.number(row.after) },
  { title: 'Effect', cell: effect },
];

const POSITIONS = [['earliest', 'The start'], ['latest', 'The end'], ['time', 'A time'], ['offset', 'An offset'], ['back', 'Before the end']];

/** @param {View} view */
async function resetOffsets(view) {
  const { group } = await view.get('groups/describe', { ...view.params, limit: 0 });
  const topics = group.topics.length > 1 ? [['', 'All committed partitions'], ...group.topics] : group.topics;
  previewDialog({
    title: 'Reset offsets',
    columns: PREVIEW_COLUMNS,
    preview: (values) => view.get('groups/preview-reset', { ...view.params, ...values }),
    submit: (rows) => `Reset ${format.count(rows.length, 'partition')}`,
    apply: ({ partitions }) => change('groups/reset', { ...view.params, partitions }).then(() => 'Offsets were reset'),
  },
  group.members > 0 && notice('warn', `The group has ${format.count(group.members, 'member')}`, 'Stop its consumers before the reset.'),
  h('div', { class: 'fields' },
    field('Topic', group.topics.length ? select('topic', topics) : input('topic', { required: true })),
    partitionsField()),
  positionFields('Reset to', POSITIONS));
}

/** @param {string} group */
function deleteGroup(group) {
  confirmByName({
    title: 'Delete group',
    submit: 'Delete',
    name: group,
    onsubmit: async () => {
      await change('groups/delete', { group });
      navigate(['groups']);
      return `Deleted ${group}`;
    },
  }, 'This deletes the group and its committed offsets. The group must have no members.');
}

/**
 * @param {string} group
 * @param {string} topic
 */
function deleteOffsets(group, topic) {
  confirmByName({
    title: 'Delete offsets',
    submit: 'Delete',
    name: topic,
    onsubmit: () => change('groups/delete-offsets', { group, topic }).then(() => `Deleted the offsets in ${topic}`),
  }, 'The group loses its position in all partitions of this topic. No member may be subscribed to it.');
}

/**
 * @param {View} view
 * @param {string} tab
 * @param {import('../ui.js').Child[]} children
 */
function groupPage(view, tab, ...children) {
  const { group } = view.params;
  const actions = [
    changeButton('Reset offsets', () => resetOffsets(view), { icon: 'refresh' }),
    changeButton('Delete group', () => deleteGroup(group), { kind: 'danger', icon: 'trash' }),
  ];
  const url = href(['groups', group]);
  return page({ title: group, crumbs: [link('Groups', ['groups'])], actions },
    tabs([['Offsets', url], ['Members', `${url}/members`], ['Settings', `${url}/settings`]], tab), children);
}

/** @param {any} group */
function totals(group) {
  const unknown = group.partitions_without_lag;
  return stats(
    stat('State', group.state, { detail: [`${group.type} group`, group.epoch !== null && `, epoch ${group.epoch}`] }),
    stat('Members', format.number(group.members), { detail: group.protocol && `${group.protocol} assignor` }),
    stat('Partitions', format.number(group.partitions), { detail: `in ${format.count(group.topics.length, 'topic')}` }),
    stat('Lag', [lagText(group), behindBadge(group)], { detail: unknown ? `unknown for ${format.count(unknown, 'partition')}` : trendLine(group) }),
    group.catch_up_ms !== null && stat('Caught up in', format.duration(group.catch_up_ms), { detail: 'at its recent rate' }));
}

/**
 * @param {View} view
 * @param {'Offsets' | 'Members'} tab
 * @param {string} hint For an empty table.
 * @param {Column[]} columns
 */
function tablePage(view, tab, hint, columns) {
  const summary = h('div');
  return groupPage(view, tab, summary, card({}, pagedTable(view, {
    label: tab,
    filter: tab === 'Members' ? 'Filter members' : 'Filter by topic or member',
    load: async (range) => {
      const { group, ...rows } = await view.get('groups/describe', { ...view.params, members: tab === 'Members', ...range });
      fill(summary, totals(withTrend({ ...group, lag: group.partitions_without_lag < group.partitions ? group.lag : null })));
      return rows;
    },
    empty: empty(`No ${tab.toLowerCase()}`, hint, { icon: 'groups' }),
    columns,
  })));
}

/** @param {View} view */
const offsetsPage = (view) => tablePage(view, 'Offsets', 'The group has no commits and no assignments.', [
  { title: 'Topic', sort: 'topic', cell: (row) => topicLink(row.topic) },
  { title: 'Partition', sort: 'partition', numeric: true, cell: (row) => row.partition },
  { title: 'Committed', sort: 'committed_offset', numeric: true, optional: true, cell: (row) => format.number(row.committed_offset) },
  { title: 'End offset', sort: 'end_offset', numeric: true, optional: true, cell: (row) => format.number(row.end_offset) },
  { title: 'Lag', sort: 'lag', numeric: true, cell: (row) => format.number(row.lag) },
  { title: 'Member', optional: true, cell: (row) => (row.member_ids.length > 1 ? `${row.member_ids.length} members` : detail(row.member_id)) },
  {
    title: '',
    cell: (row) => row.partition === 0 && !row.member_id
      && rowButton(`Delete the offsets in ${row.topic}`, 'trash', () => deleteOffsets(view.params.group, row.topic)),
  },
]);

/** @param {any} member */
function assignment({ assignment: current, target_assignment: target }) {
  const [owned, wanted] = [current, target ?? current].map((list) => h('div', null, partitionList(list) ?? 'None'));
  return [owned, owned.textContent !== wanted.textContent && [detail('Changing to'), wanted]];
}

/**
 * @param {string} role
 * @param {string[] | null} names Null outside of streams groups.
 */
const tasks = (role, names) => (names?.length ? detail(`${role} tasks ${names.join(', ')}`) : null);

/** @param {View} view */
const membersPage = (view) => tablePage(view, 'Members', 'No consumer is in this group now.', [
  { title: 'Client', sort: 'client_id', cell: (row) => [row.client_id, detail(row.member_id), detail(row.instance_id && `Instance ${row.instance_id}`)] },
  { title: 'Host', sort: 'host', optional: true, cell: (row) => h('span', { class: 'mono' }, row.host.replace(/^\//, '')) },
  { title: 'Protocol', optional: true, cell: (row) => [row.type, detail(row.epoch !== null && `Epoch ${row.epoch}`)] },
  { title: 'Assignment', cell: (row) => [assignment(row), tasks('Active', row.active_tasks), tasks('Standby', row.standby_tasks)] },
]);

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/groups': listPage,
  '/groups/:group': offsetsPage,
  '/groups/:group/members': membersPage,
  '/groups/:group/settings': (view) => groupPage(view, 'Settings', settingsCard(view)),
};
