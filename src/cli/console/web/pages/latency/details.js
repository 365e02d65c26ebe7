// The explanation of an area: figures, likely cause, stages, slowest requests and background work.

import { badge, button, card, empty, facts, format, h, link, notice, stat, stats, table } from '../../ui.js';
import { detail } from '../common.js';
import { eventLabels, micros, stageLabel, stageStyle, timeRange } from './labels.js';

/** @typedef {import('../../ui.js').Column} Column */
/** @typedef {{ name: string, us: number, what?: string }} Stage */
/** @typedef {{ is_selected: boolean, area: any, heatmap: any }} Report */

// Shorter stages appear only in the bar.
const LISTED_SHARE_MIN = 0.005;

/** @param {Stage[]} stages */
const longestFirst = (stages) => [...stages].sort((a, b) => b.us - a.us);

/** @param {string} text Commands are between backticks. */
const withCode = (text) => text.split('`').map((part, index) => (index % 2 ? h('code', null, part) : part));

/** @param {string} text */
const note = (text) => h('p', { class: 'muted' }, text);

/** @param {Stage[]} stages */
function stageBar(stages) {
  const label = stages.map(({ name, us }) => `${name} ${micros(us)}`).join(', ');
  return h('div', { class: 'stage-bar', role: 'img', 'aria-label': label, title: label },
    stages.map(({ name, us }) => h('i', { style: { ...stageStyle(name), 'flex-grow': us } })));
}

/** @param {{ request: { stages_us: [string, number][] } }} row */
function requestStages({ request }) {
  const stages = request.stages_us.filter(([name]) => !['wait', 'throttle'].includes(name)).map(([name, us]) => ({ name, us }));
  return h('div', { class: 'request-stages' }, stageBar(stages), longestFirst(stages)[0]?.name);
}

/** @param {{ request: { partition: string | null } }} row */
function partition({ request: { partition: name } }) {
  return name && link(name, ['topics', name.slice(0, name.lastIndexOf('/')), 'partitions']);
}

/** @type {Column} */
const PLACE = { title: 'Broker / shard', cell: (row) => `${row.broker} / ${row.shard}`, optional: true };

/** @type {Column[]} */
const REQUESTS = [
  { title: 'Time', cell: (row) => format.clock(row.request.at_ms), class: 'nowrap', optional: true },
  { title: 'Latency', cell: (row) => micros(row.request.total_us), numeric: true },
  { title: 'Stages', cell: requestStages },
  { title: 'Partition', cell: partition },
  { title: 'Client', cell: (row) => [row.request.client, detail(row.request.user)], optional: true },
  { title: 'Size', cell: (row) => format.bytes(row.request.bytes), numeric: true, optional: true },
  PLACE,
  { title: 'Last replica', cell: (row) => row.request.last_replica, optional: true },
  { title: 'Background', cell: (row) => row.background.join(', ') || null, optional: true },
];

/** @type {Column[]} */
const BROKERS = [
  { title: 'Broker', cell: (row) => row.id },
  { title: 'Mostly in', cell: (row) => stageLabel(row.stage) },
  { title: 'Requests', cell: (row) => format.number(row.count), numeric: true },
  { title: 'Mean', cell: (row) => micros(row.mean_us), numeric: true },
];

/** @type {Column[]} */
const BACKGROUND = [
  { title: 'Class', cell: (row) => row.class },
  { title: 'Data', cell: (row) => format.bytes(row.bytes), numeric: true },
  { title: 'Disk time', cell: (row) => micros(row.busy_us), numeric: true },
  { title: 'Debt', cell: (row) => format.percent(row.debt), numeric: true },
];

/** @param {{ class: string, debt: number }} row */
const isBacklog = (row) => row.class === 'read' && row.debt > 0;

/** @type {Column[]} */
const STALLS = [
  { title: 'Time', cell: (row) => format.clock(row.stall.at_ms), class: 'nowrap' },
  { title: 'Length', cell: (row) => micros(row.stall.us), numeric: true },
  { title: 'Activity', cell: (row) => row.stall.doing },
  { title: 'Cause', cell: (row) => row.stall.causes_us[0]?.[0] ?? '' },
  PLACE,
  { title: 'Preemptions', cell: (row) => format.number(row.stall.preemptions), numeric: true, optional: true },
  { title: 'Page faults', cell: (row) => format.number(row.stall.major_faults), numeric: true, optional: true },
];

/** @param {Report} report */
function period({ is_selected: isSelected, area }) {
  return `${isSelected ? 'selected' : 'last'} ${format.duration((area.to - area.from) * 1000)}`;
}

/** @param {Report['area']} area */
function finding({ stages, stage, mean_us: meanUs }) {
  return `${format.percent(longestFirst(stages)[0]?.us / meanUs)} of their time is in the ${stage} stage`;
}

/** @param {Report} report */
export function figures(report) {
  const all = report.area.period;
  const options = { detail: period(report) };
  return stats(
    stat('Requests per second', format.compact(all.per_second), options),
    stat('Median', micros(all.p50_us), options),
    stat('p99', micros(all.p99_us), options),
    stat('Maximum', micros(all.max_us), options));
}

/**
 * The short form, for the start page.
 * @param {Report} report
 */
export function summary(report) {
  const { area } = report;
  const { per_second: rate, p50_us: median, p99_us: p99 } = area.period;
  const values = facts({ 'Requests/s': format.compact(rate), Median: micros(median), p99: micros(p99) });
  if (!area.count) return [values, note(rate === null ? 'Waiting for samples from the brokers.' : 'Produce records to see where their time goes.')];
  return [
    values,
    stageBar(area.stages),
    h('p', null, `Slowest requests of the ${period(report)}: ${finding(area)}. `, h('span', { class: 'muted' }, area.cause && `If that is too slow, the likely cause is: ${area.cause.text}`)),
  ];
}

/** @param {Report['area']} area */
function breakdown(area) {
  const { cause, stages, mean_us: meanUs } = area;
  /** @type {Column[]} */
  const columns = [
    { title: 'Stage', cell: (row) => stageLabel(row.name) },
    { title: 'Mean', cell: (row) => micros(row.us), numeric: true },
    { title: 'Share', cell: (row) => format.percent(row.us / meanUs), numeric: true },
    { title: 'Meaning', cell: (row) => row.what, class: 'muted', optional: true },
  ];
  return [
    cause
      ? notice('info', finding(area), `Likely cause: ${cause.text} `, withCode(cause.check))
      : notice('ok', finding(area), `These requests are fast: ${micros(meanUs)} on average.`),
    stageBar(stages),
    table({ label: 'Stages', columns }, longestFirst(stages).filter(({ us }) => us >= meanUs * LISTED_SHARE_MIN)),
  ];
}

/**
 * @param {Report} report
 * @param {() => void} clear Ends the selection.
 */
export function details(report, clear) {
  const { is_selected: isSelected, area, heatmap: { bands_us: starts, brokers } } = report;
  const upTo = area.high < starts.length - 1 ? `to ${micros(starts[area.high])}` : 'or more';
  const latencies = area.high - area.low < starts.length - 1 ? ` of ${micros(starts[area.low])} ${upTo}` : '';
  const head = {
    title: isSelected ? 'Selected area' : `Slowest 1% of the ${period(report)}`,
    subtitle: `${format.count(area.count, 'request')}${latencies}, ${timeRange(area.from, area.to)}`,
    actions: isSelected ? button('Clear selection', clear, { icon: 'close' }) : badge('Live', 'ok'),
  };
  const hint = isSelected ? 'Select an area with coloured cells.' : 'Start a client, or choose another API.';
  const nothing = area.period.per_second === null
    ? empty('No samples', 'Sampling begins when you first view an API, and ten minutes are kept.', { icon: 'latency' })
    : empty('No requests', hint, { icon: 'latency' });
  const events = eventLabels(area.events);
  const unlisted = note('None of these requests was among the slowest of its second. Select a higher area.');
  return [
    h('div', { class: 'latency-details' },
      card(head, area.count ? breakdown(area) : nothing),
      h('div', { class: 'stack' },
        card({ title: 'Background work', subtitle: 'During the same seconds' },
          events.length > 0 && h('div', { class: 'row' }, events.map((label) => badge(label, 'warn'))),
          area.background.some(isBacklog) && note('Producers are paying for a backlog: a consumer that is behind gets more of the drive.'),
          table({ label: 'Background I/O', columns: BACKGROUND, empty: note('No background I/O was recorded.') }, area.background)),
        area.count > 0 && brokers.length > 1 && card({ title: 'By broker' }, table({ label: 'Brokers', columns: BROKERS }, area.brokers)))),
    area.count > 0 && card({ title: 'Slowest requests' }, table({ label: 'Slowest requests', columns: REQUESTS, empty: unlisted }, area.slowest)),
    area.stalls.length > 0 && card({ title: 'Longest stalls', subtitle: 'Times in which a shard served no request' },
      table({ label: 'Stalls', columns: STALLS }, area.stalls)),
  ];
}
