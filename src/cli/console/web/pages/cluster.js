// The start page: problems, latency, brokers, moves, disks and the metadata quorum.

import { card, change, changeButton, facts, fill, format, formDialog, h, link, meter, navigate, notice, page, stat, stats, table } from '../ui.js';
import { detail, messages, tag } from './common.js';
import { latencyPanel } from './latency.js';

/** @typedef {import('../ui.js').Column} Column */

/** @type {Record<string, import('../ui.js').Tone>} */
const SEVERITIES = { critical: 'bad', warning: 'warn' };

/** @param {number | undefined} bytes */
export const rate = (bytes) => (bytes === undefined ? format.MISSING : `${format.bytes(bytes)}/s`);

/** @param {any} directory */
const usedShare = ({ free_bytes: free, total_bytes: total }) => (total ? 1 - free / total : 0);

/**
 * The metadata call a broker serving until the controller fences it, and for as long as there is no controller.
 * @param {any} status
 * @param {any} member
 * @returns {[state: string, tone: import('../ui.js').Tone]}
 */
export function brokerState({ down_brokers: down, quorum_error: quorumError }, { node, state, link: connection }) {
  if (state !== 'serving') return [state, 'bad'];
  if (down.includes(node) || connection?.is_up === false) return ['unreachable', 'bad'];
  return quorumError ? ['no controller', 'warn'] : ['serving', 'ok'];
}

/**
 * @param {any} status
 * @param {any} member
 */
export const isUp = (status, member) => brokerState(status, member)[1] !== 'bad';

/** @param {{ state: string, problems: unknown[] }} health The server decides it, as for `ringlog cluster status`. */
function healthBadge({ state, problems }) {
  if (state === 'healthy') return tag('Healthy', 'ok');
  return problems.length ? tag(format.count(problems.length, 'problem'), SEVERITIES[state]) : tag('Health unknown', 'warn');
}

/** @param {any} problem */
function problemNotice({ alert, severity, title, details, runbook }) {
  return notice(SEVERITIES[severity], title, messages(details), detail([
    alert.endsWith('Partitions') && [link('Show topics', ['topics'], { show: 'unhealthy' }), ' · '],
    alert === 'RinglogConsumerLag' && [link('Show groups', ['groups'], { sort: 'lag', descending: true }), ' · '],
    alert,
    h('span', { class: 'optional' }, ` · ${runbook}`),
  ]));
}

/** @param {any} status */
function healthNotices({ health: { problems, unchecked }, warnings = [], balance }) {
  const shown = problems.flatMap((/** @type {any} */ problem) => problem.details);
  const notes = [...balance?.blocked ?? [], ...warnings].filter((text) => !shown.includes(text));
  return [
    ...problems.map(problemNotice),
    unchecked.length > 0 && notice('warn', 'Not everything was checked', messages(unchecked)),
    notes.length > 0 && notice('info', 'Notes', messages(notes)),
  ].filter(Boolean);
}

/** @param {any} status */
function totals(status) {
  /** @type {any[]} */
  const serving = status.members.filter((/** @type {any} */ member) => isUp(status, member));
  /** @param {string} key */
  const sum = (key) => rate(serving.some((it) => key in it) ? serving.reduce((all, it) => all + (it[key] ?? 0), 0) : undefined);
  const unhealthy = status.partitions_without_leader + status.under_replicated_partitions;
  const tone = serving.length < status.members.length ? 'bad' : undefined;
  return stats(
    stat('Brokers', `${serving.length} of ${status.members.length}`, { detail: status.quorum_error ? 'responding' : 'serving', tone }),
    stat('Topics', format.number(status.topics - status.internal_topics), { detail: `and ${status.internal_topics} internal` }),
    stat('Partitions', format.number(status.partitions), { detail: `${format.number(unhealthy)} unhealthy` }),
    stat('Received', sum('received_bytes_per_s'), { detail: 'from producers' }),
    stat('Sent', sum('sent_bytes_per_s'), { detail: 'to consumers and followers' }));
}

/** @param {any} status */
function brokers(status) {
  /** @param {any} row */
  const share = (row) => status.balance?.brokers.find((/** @type {any} */ broker) => broker.node === row.node);
  /** @type {Column[]} */
  const columns = [
    { title: 'Broker', class: 'nowrap', cell: (row) => [link(row.node, ['brokers', row.node]), ' ', row.role === 'leader' && tag('controller', 'info')] },
    {
      title: 'State',
      cell: (row) => [
        tag(...brokerState(status, row)),
        row.mode && row.mode !== 'active' && tag(row.mode, 'warn'),
        row.degraded.length > 0 && tag('degraded', 'warn'),
      ],
    },
    { title: 'Address', cell: (row) => row.endpoint && [h('span', { class: 'mono' }, row.endpoint), detail(row.rack && `Rack ${row.rack}`)] },
  ];
  if ('leader' in status) {
    columns.push(
      { title: 'Leaders', numeric: true, optional: true, cell: (row) => format.number(share(row)?.leaders) },
      { title: 'Replicas', numeric: true, optional: true, cell: (row) => format.number(share(row)?.replicas) },
      { title: 'Received', numeric: true, optional: true, cell: (row) => (isUp(status, row) ? rate(row.received_bytes_per_s) : null) },
      { title: 'Sent', numeric: true, optional: true, cell: (row) => (isUp(status, row) ? rate(row.sent_bytes_per_s) : null) },
      { title: 'Version', optional: true, cell: (row) => row.version });
  }
  const subtitle = status.is_denied
    ? 'Traffic, disks, moves and the quorum require Describe on the cluster.'
    : 'Open a broker for its disks, settings, maintenance and decommission.';
  return card({ title: 'Brokers', subtitle }, table({ label: 'Brokers', columns, onrow: (row) => navigate(['brokers', row.node]) }, status.members));
}

/** @param {{ topic?: string, partition?: number }} move Empty for all moves. */
function cancelMoves({ topic, partition }) {
  formDialog({
    title: topic ? `Cancel the move of ${topic}-${partition}` : 'Cancel all moves',
    submit: 'Stop moving',
    danger: true,
    onsubmit: () => change('cluster/cancel-moves', { topic, partition }).then(() => 'Stopped moving'),
  }, h('p', null, 'The original replicas stay, and the data copied so far is deleted.'));
}

/** @type {Column[]} */
export const MOVE_COLUMNS = [
  { title: 'Partition', cell: (row) => link(`${row.topic}-${row.partition}`, ['topics', row.topic, 'partitions']) },
  { title: 'Replicas', optional: true, cell: (row) => `${row.from.join(', ')} → ${row.to.join(', ')}` },
  { title: 'Reason', optional: true, cell: (row) => tag(row.reason.replaceAll('_', ' ')) },
  {
    title: 'Progress',
    cell: (row) => h('div', { class: 'row' }, meter(1 - row.bytes_left / row.bytes, 'Copied'), `${format.bytes(row.bytes_left)} left`),
  },
  { title: 'Rate', numeric: true, optional: true, cell: (row) => rate(row.bytes_per_s) },
  { title: 'Time left', numeric: true, optional: true, cell: (row) => format.duration(row.eta_s && row.eta_s * 1000) },
  { title: '', cell: (row) => changeButton('Cancel', () => cancelMoves(row)) },
];

/** @param {any} balance */
function moves({ moves: rows, move_count: count, queued_steps: queued, queued_bytes: bytes, mode }) {
  const subtitle = [
    count ? `${format.number(count)} in progress` : 'No partition is moving',
    count > rows.length && ` (${rows.length} shown)`,
    queued > 0 && `, ${format.number(queued)} queued with ${format.bytes(bytes)}`,
    `. Balancer mode: ${mode}.`,
  ];
  return card({ title: 'Moves', subtitle, actions: count > 0 && changeButton('Cancel all', () => cancelMoves({})) },
    count > 0 && table({ label: 'Moves', columns: MOVE_COLUMNS }, rows));
}

/** @type {Column[]} */
export const DISK_COLUMNS = [
  { title: 'Broker', cell: (row) => row.node },
  {
    title: 'Directory',
    cell: (row) => [
      h('span', { class: 'mono' }, row.path ?? format.MISSING),
      row.state !== 'online' && tag(row.state, 'bad'),
      row.is_full && tag('full', 'bad'),
      row.is_draining && tag('draining', 'warn'),
      detail([format.count(row.replicas, 'replica'), row.moving_out > 0 && `, ${row.moving_out} moving out`]),
    ],
  },
  {
    title: 'Space',
    numeric: true,
    cell: (row) => row.total_bytes && [
      meter(usedShare(row), 'Used', row.is_full ? 'bad' : 'info'),
      ` ${format.percent(usedShare(row))}`,
      detail([h('span', { class: 'optional' }, `${format.bytes(row.total_bytes - row.free_bytes)} used, `), `${format.bytes(row.free_bytes)} free`]),
    ],
  },
];

const NOT_KNOWN = 'not known yet';

/** @param {any} drive */
function driveLoad({ produce_bytes_per_second: now, produce_bytes_per_second_max: most }) {
  if (!most) return [rate(now), detail(`limit ${NOT_KNOWN}`)];
  return [meter(now / most, 'Load', now > 0.8 * most ? 'warn' : 'info'), ` ${format.percent(now / most)}`, detail(`${rate(now)} of about ${rate(most)}`)];
}

/** @type {Column[]} */
export const DRIVE_COLUMNS = [
  { title: 'Broker', cell: (row) => row.node },
  { title: 'Directory', cell: (row) => [h('span', { class: 'mono' }, row.path), row.is_gathering && tag('gathering', 'info')] },
  { title: 'Load', numeric: true, cell: driveLoad },
  { title: 'Time used', numeric: true, optional: true, cell: (row) => (row.limit ? `${format.percent(row.used_ratio)} of ${row.limit}` : NOT_KNOWN) },
  { title: 'Written per byte', numeric: true, optional: true, cell: (row) => row.write_amplification?.toFixed(2) },
];

/** @type {Column[]} */
const QUORUM_COLUMNS = [
  { title: 'Broker', cell: (row) => row.node },
  { title: 'Role', cell: (row) => tag(row.role, row.role === 'leader' ? 'info' : 'neutral') },
  { title: 'Lag', numeric: true, cell: (row) => format.number(row.lag) },
  {
    title: 'Round trip',
    numeric: true,
    cell: ({ link: it }) => it && (it.is_up ? format.duration(it.round_trip_us && it.round_trip_us / 1000) : tag('disconnected', 'bad')),
  },
];

/** @param {any} status */
function sections(status) {
  const isMoving = status.balance?.move_count > 0;
  return [
    totals(status),
    isMoving && moves(status.balance),
    brokers(status),
    h('div', { class: 'columns' },
      status.directories && card({ title: 'Disks' }, table({ label: 'Disks', columns: DISK_COLUMNS }, status.directories)),
      'leader' in status && card({ title: 'Metadata quorum' },
        facts({ Term: format.number(status.term), 'High watermark': format.number(status.high_watermark) }),
        table({ label: 'Quorum members', columns: QUORUM_COLUMNS }, status.members))),
    status.drives?.length > 0 && card({ title: 'Drive headroom', subtitle: 'A drive’s limit is known once it has been saturated.' },
      table({ label: 'Drive headroom', columns: DRIVE_COLUMNS }, status.drives)),
    !isMoving && status.balance && moves(status.balance),
  ];
}

/** @param {import('../ui.js').View} view */
function clusterPage(view) {
  const [health, id] = [h('span'), h('span', { class: 'mono' }, '\u00a0')];
  const notices = h('div', { class: 'stack', style: { gap: '8px' } });
  const load = async () => {
    const status = await view.get('cluster/status').catch((error) => {
      fill(health, tag('Health unknown', 'warn'));
      throw error;
    });
    fill(health, healthBadge(status.health));
    if (id.textContent !== status.cluster_id) fill(id, status.cluster_id);
    // A screen reader would announce an unchanged problem again.
    const drawn = healthNotices(status);
    if (drawn.map((it) => it.textContent).join('') !== notices.textContent) fill(notices, drawn);
    return status;
  };
  return page({ title: 'Cluster', subtitle: id, badges: health }, notices, latencyPanel(view), view.live(load, sections));
}

/** @type {import('../ui.js').Routes} */
export const routes = { '/': clusterPage };
