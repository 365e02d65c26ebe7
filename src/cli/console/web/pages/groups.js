// Classic, consumer and share groups: lag and its trend, members, settings and offset resets.

import {
  card, change, changeButton, confirmByName, empty, field, fill, format, formDialog, formValues, h, href, input, link,
  navigate, notice, page, pagedTable, select, session, sparkline, stat, stats, table, tabs,
} from '../ui.js';
import { choice, detail, incomplete, partitionList, rowButton, settingsCard, tag, topicLink } from './common.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('../ui.js').Column} Column */

const TREND_SAMPLES = 40;
/** Fewer samples can all lie between two commits. */
const TREND_SAMPLES_MIN = 4;
/** A group that has not been visible for this long starts a new trend. */
const TREND_GAP_MS = 20_000;
/** A smaller change, relative to the lag, is the noise of periodic commits. */
const STEADY_SHARE = 0.1;
const PREVIEW_ROWS = 500;

/** @type {Map<string, { time: number, lags: (number | null)[] }>} */
const trends = new Map();

/**
 * Records the lag of a group, and adds its recent lags as `trend`.
 * @param {any} group
 */
function withTrend(group) {
  const [key, time] = [JSON.stringify([session.user, group.group]), performance.now()];
  for (const [other, trend] of trends) if (time - trend.time > TREND_GAP_MS) trends.delete(other);
  // The sum of only some partitions would look like progress.
  const isKnown = (group.lag ?? null) !== null && !group.partitions_without_lag;
  const lags = [...(trends.get(key)?.lags ?? []), isKnown ? Number(group.lag) : null].slice(-TREND_SAMPLES);
  trends.set(key, { time, lags });
  return { ...group, trend: lags };
}

/** @param {{ trend: (number | null)[] }} group */
function trendLine({ trend }) {
  const known = trend.filter((lag) => lag !== null);
  if (!known.length) return null;
  if (known.length < TREND_SAMPLES_MIN) return sparkline(trend, 'Recent lag', 'neutral');
  // Lag rises between commits, so the lowest values of both halves are compared.
  const half = Math.ceil(known.length / 2);
  const rise = Math.min(...known.slice(-half)) - Math.min(...known.slice(0, half));
  if (Math.abs(rise) <= STEADY_SHARE * Math.max(...known)) return sparkline(trend, 'Lag is steady', 'neutral');
  return rise > 0 ? sparkline(trend, 'Lag is rising', 'warn') : sparkline(trend, 'Lag is falling', 'ok');
}

/** @param {any} group */
const lagText = ({ lag = null, partitions_without_lag: unknown }) => `${lag !== null && unknown ? '≥ ' : ''}${format.number(lag)}`;

/** @param {{ state: string }} group */
function stateBadge({ state }) {
  if (state === 'Stable') return tag(state, 'ok');
  return tag(state, state === 'Empty' || state === 'Dead' ? 'neutral' : 'warn');
}

/** @param {View} view */
function listPage(view) {
  return page({ title: 'Groups' }, card({}, pagedTable(view, {
    label: 'Groups',
    filter: 'Filter groups',
    controls: choice(view, 'type', [['', 'All'], ['classic', 'Classic'], ['consumer', 'Consumer'], ['share', 'Share']]),
    load: async (range) => {
      const data = await view.get('groups/list', { type: view.query.type, ...range });
      return { ...data, rows: data.rows.map(withTrend) };
    },
    above: incomplete,
    empty: empty('No groups', 'A group appears when a consumer joins it, if you have permission to describe it.', { icon: 'groups' }),
    onrow: (row) => navigate(['groups', row.group]),
    columns: [
      { title: 'Group', cell: (row) => link(row.group, ['groups', row.group]) },
      { title: 'State', cell: stateBadge },
      { title: 'Type', optional: true, class: 'nowrap', cell: (row) => row.type },
      { title: 'Topics', optional: true, cell: (row) => row.first_topic && [row.first_topic, row.topic_count > 1 && ` and ${row.topic_count - 1} more`] },
      { title: 'Members', numeric: true, optional: true, cell: (row) => format.number(row.members) },
      { title: 'Lag', numeric: true, cell: lagText },
      { title: 'Trend', optional: true, cell: trendLine },
    ],
  })));
}

/** @param {any} row */
function effect({ before, after }) {
  if (before === null) return 'first commit';
  const distance = BigInt(after) - BigInt(before);
  if (!distance) return 'unchanged';
  return distance > 0 ? tag(`skips ${format.number(distance)}`, 'warn') : tag(`rereads ${format.number(-distance)}`, 'info');
}

/** @type {Column[]} */
const PREVIEW_COLUMNS = [
  { title: 'Partition', cell: (row) => `${row.topic}-${row.partition}` },
  { title: 'Before', numeric: true, cell: (row) => format.number(row.before) },
  { title: 'After', numeric: true, cell: (row) => format.number(row.after) },
  { title: 'Effect', cell: effect },
];

/** The position of a reset, and the value that it needs. */
function positionFields() {
  const number = { type: 'number', min: 0, required: true };
  /** @type {Record<string, HTMLElement>} */
  const fields = {
    time: field('Local time', input('value', { type: 'datetime-local', step: 1, required: true })),
    offset: field('Offset', input('value', number)),
    back: field('Records', input('value', { ...number, min: 1 })),
  };
  const slot = h('div');
  const choices = [['earliest', 'The start'], ['latest', 'The end'], ['time', 'A time'], ['offset', 'An offset'], ['back', 'Before the end']];
  const to = select('to', choices);
  to.addEventListener('input', () => fill(slot, fields[to.value]));
  return h('div', { class: 'fields' }, field('Reset to', to), slot);
}

/** @param {Record<string, string>} values */
const position = ({ to, value }) => ({ time: `@${new Date(value).getTime()}`, offset: value, back: `-${value}` })[to] ?? to;

/**
 * The first submission previews. The second commits exactly those offsets, unless a field has changed.
 * @param {View} view
 */
async function resetOffsets(view) {
  const { group } = await view.get('groups/describe', { ...view.params, limit: 0 });
  const topics = group.topics.length > 1 ? [['', 'All committed partitions'], ...group.topics] : group.topics;
  const preview = h('div', { class: 'stack', 'aria-live': 'polite' });
  /** @type {unknown[] | null} */
  let planned = null;
  /** @param {unknown[] | null} rows */
  const show = (rows) => {
    planned = rows;
    fill(submitButton, rows ? `Reset ${format.count(rows.length, 'partition')}` : 'Preview');
    submitButton.classList.toggle('danger', Boolean(rows));
    fill(preview, rows && [
      table({ label: 'New offsets', columns: PREVIEW_COLUMNS }, rows.slice(0, PREVIEW_ROWS)),
      detail(rows.length > PREVIEW_ROWS && `The first ${PREVIEW_ROWS} partitions are shown.`),
    ]);
  };
  const { form, submitButton } = formDialog({
    title: 'Reset offsets',
    submit: 'Preview',
    wide: true,
    onsubmit: async (values) => {
      if (planned) return change('groups/reset', { ...view.params, partitions: planned }).then(() => 'Offsets were reset');
      const plan = await view.get('groups/preview-reset', { ...view.params, ...values, to: position(values) });
      if (JSON.stringify(values) === JSON.stringify(formValues(form))) show(plan.partitions);
      return false;
    },
  },
  group.members > 0 && notice('warn', `The group has ${format.count(group.members, 'member')}`, 'Stop its consumers before the reset.'),
  h('div', { class: 'fields' },
    field('Topic', group.topics.length ? select('topic', topics) : input('topic', { required: true })),
    field('Partitions', input('partitions', { placeholder: 'All, or 0, 3, …' }))),
  positionFields(),
  preview);
  form.addEventListener('input', () => show(null));
  // A double click on Preview must not commit.
  submitButton.addEventListener('click', (event) => event.detail > 1 && event.preventDefault());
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
    stat('Lag', lagText(group), { detail: unknown ? `unknown for ${format.count(unknown, 'partition')}` : trendLine(group) }));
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
  { title: 'Topic', cell: (row) => topicLink(row.topic) },
  { title: 'Partition', numeric: true, cell: (row) => row.partition },
  { title: 'Committed', numeric: true, optional: true, cell: (row) => format.number(row.committed_offset) },
  { title: 'End offset', numeric: true, optional: true, cell: (row) => format.number(row.end_offset) },
  { title: 'Lag', numeric: true, cell: (row) => format.number(row.lag) },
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

/** @param {View} view */
const membersPage = (view) => tablePage(view, 'Members', 'No consumer is in this group now.', [
  { title: 'Client', cell: (row) => [row.client_id, detail(row.member_id), detail(row.instance_id && `Instance ${row.instance_id}`)] },
  { title: 'Host', optional: true, cell: (row) => h('span', { class: 'mono' }, row.host.replace(/^\//, '')) },
  { title: 'Protocol', optional: true, cell: (row) => [row.type, detail(row.epoch !== null && `Epoch ${row.epoch}`)] },
  { title: 'Assignment', cell: assignment },
]);

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/groups': listPage,
  '/groups/:group': offsetsPage,
  '/groups/:group/members': membersPage,
  '/groups/:group/settings': (view) => groupPage(view, 'Settings', settingsCard(view)),
};
