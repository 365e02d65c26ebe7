// One broker: its address, traffic and disks, its maintenance and decommission with their progress, and its settings.

import {
  card, change, changeButton, checkbox, confirmByName, empty, facts, format, formDialog, h, href, link, meter, notice, page, sparkline, stat,
  stats, table, tabs,
} from '../ui.js';
import { DISK_COLUMNS, DRIVE_COLUMNS, MOVE_COLUMNS, brokerState, isUp, rate } from './cluster.js';
import { messages, settingsCard, tag } from './common.js';

/** @typedef {import('../ui.js').View} View */

const TRAFFIC_SAMPLES = 40;

/**
 * @param {string} action
 * @param {number} broker
 * @param {string} result
 * @returns {(values: Record<string, string>) => Promise<string>}
 */
const send = (action, broker, result) => ({ force }) =>
  change(`brokers/${action}`, { broker, force: Boolean(force) }).then(() => `Broker ${broker} ${result}`);

/** @param {number} node */
function startMaintenance(node) {
  formDialog({ title: `Start maintenance of broker ${node}`, submit: 'Start', onsubmit: send('maintenance', node, 'is in maintenance') },
    h('p', null, 'Other brokers take over its leaderships. It keeps its replicas, and can then be stopped for any length of time.'),
    checkbox('Force: accept that stopping it takes partitions under min ISR, or the quorum below its majority', 'force'));
}

/** @param {number} node */
function decommission(node) {
  confirmByName({
    title: `Decommission broker ${node}`,
    submit: 'Decommission',
    name: `broker ${node}`,
    onsubmit: send('decommission', node, 'is draining'),
  }, h('div', { class: 'stack' },
    h('p', null, 'All its replicas move to other brokers, and it leaves the quorum. Once it is empty and stopped, the cluster removes it.'),
    checkbox('Force: accept that partitions end up on fewer racks', 'force')));
}

/** @param {number} node */
function recommission(node) {
  formDialog({ title: `Return broker ${node} to service`, submit: 'Return', onsubmit: send('recommission', node, 'is active') },
    h('p', null, 'It can lead partitions and receive replicas again.'));
}

/**
 * @param {any} state
 * @param {{ replicas: number, leaders: number }} most The highest counts that this page has seen.
 */
function progress({ broker, is_vacated: isVacated }, most) {
  const isDraining = broker.mode === 'draining';
  if (broker.mode === 'active') return h('p', { class: 'muted' }, 'Maintenance prepares the broker for a stop. A decommission removes it for good.');
  if (isVacated && isDraining) return notice('ok', 'The broker is empty', 'Stop it, and the cluster unregisters it.');
  if (isVacated && broker.leaders) {
    const title = `It still leads ${format.count(broker.leaders, 'partition')}`;
    return notice('warn', title, 'No other broker can take over, so stopping it takes them offline.');
  }
  const advice = ['Check the ', link('cluster’s health', []), ' before you stop it.'];
  if (isVacated) return notice('ok', 'The broker leads no partitions', !broker.is_fenced && advice);
  const [left, all, noun] = isDraining ? [broker.replicas, most.replicas, 'replica'] : [broker.leaders_to_move, most.leaders, 'leadership'];
  return h('div', { class: 'row' }, meter(1 - left / (all || 1), 'Moved'),
    left ? `${format.count(left, noun)} left to move` : 'Waiting for the metadata quorum');
}

/**
 * @param {View} view
 * @param {string} tab
 * @param {import('../ui.js').Child} content
 */
function brokerPage({ params: { broker } }, tab, content) {
  const url = href(['brokers', broker]);
  return page({ title: `Broker ${broker}`, crumbs: [link('Cluster', [])] }, tabs([['Overview', url], ['Settings', `${url}/settings`]], tab), content);
}

/**
 * @param {any} state
 * @param {{ replicas: number, leaders: number }} most
 */
function maintenanceCards(state, most) {
  const { broker: { node, mode }, balance } = state;
  const actions = [
    mode === 'active' ? changeButton('Start maintenance', () => startMaintenance(node)) : changeButton('Return to service', () => recommission(node)),
    mode !== 'draining' && changeButton('Decommission', () => decommission(node), { kind: 'danger' }),
  ];
  return [
    card({ title: 'Maintenance and decommission', actions: h('div', { class: 'row' }, actions) },
      progress(state, most),
      mode !== 'active' && balance.blocked.length > 0 && notice('warn', 'The balancer is blocked', messages(balance.blocked))),
    balance.move_count > 0 && card({ title: 'Moves', subtitle: `${format.number(balance.move_count)} to or from this broker` },
      table({ label: 'Moves', columns: MOVE_COLUMNS.filter(({ title }) => title) }, balance.moves)),
  ];
}

/**
 * Kafka has no balancer, and a user without Describe on the cluster sees only the state.
 * @param {any} status
 * @param {any} member A member of the cluster's status.
 * @param {any} broker The same in the balancer's status.
 */
function figures(status, member, broker) {
  const { role, mode } = member;
  const [state, tone] = brokerState(status, member);
  return stats(
    stat('State', state[0].toUpperCase() + state.slice(1),
      { detail: mode && tag(mode, mode === 'active' ? 'neutral' : 'warn'), tone: tone === 'ok' ? undefined : tone }),
    role !== 'none' && stat('Quorum role', role === 'learner' ? 'Learner' : 'Voter', { detail: role === 'leader' && tag('controller', 'info') }),
    broker && [stat('Leaders', format.number(broker.leaders)), stat('Replicas', format.number(broker.replicas))]);
}

/** @param {any[]} samples The member in the last polls. Null while it did not serve. */
function traffic(samples) {
  return stats([['Received', 'received_bytes_per_s', 'from producers'], ['Sent', 'sent_bytes_per_s', 'to consumers and followers']]
    .map(([label, key, detail]) => stat(label,
      [rate(samples.at(-1)?.[key]), ' ', sparkline(samples.map((it) => it?.[key] ?? null), 'Recent traffic')], { detail })));
}

/**
 * @param {string} title
 * @param {import('../ui.js').Column[]} columns
 * @param {any[]} rows
 */
const diskCard = (title, columns, rows) =>
  rows.length > 0 && card({ title }, table({ label: title, columns: columns.filter((column) => column.title !== 'Broker') }, rows));

/** @param {View} view */
function overviewPage(view) {
  let most = { replicas: 0, leaders: 0 };
  /** @type {any[]} */
  let samples = [];
  /** @param {any[]} [rows] */
  const own = (rows = []) => rows.filter((row) => String(row.node) === view.params.broker);
  const load = async () => {
    const status = await view.get('cluster/status');
    const state = status.balance && await view.get('brokers/describe', view.params);
    const [member] = own(status.members);
    samples = [...samples.slice(1 - TRAFFIC_SAMPLES), member && isUp(status, member) ? member : null];
    return { status, state, member, samples };
  };
  return brokerPage(view, 'Overview', view.live(load, ({ status, state, member, samples: recent }) => {
    if (!member?.endpoint) return card({}, empty('This broker is not registered', 'It was removed from the cluster, or never joined it.', { icon: 'cluster' }));
    const broker = state?.broker;
    if (broker) most = { replicas: Math.max(most.replicas, broker.replicas), leaders: Math.max(most.leaders, broker.leaders) };
    return [
      status.quorum_error && notice('warn', 'The cluster has no controller', messages([status.quorum_error])),
      card({}, facts({ Address: h('span', { class: 'mono' }, member.endpoint), Rack: member.rack, Version: member.version, 'I/O': member.io })),
      figures(status, member, broker),
      'sent_bytes_per_s' in member && traffic(recent),
      status.is_denied && notice('info', 'Traffic, disks and maintenance require Describe on the cluster'),
      diskCard('Disks', DISK_COLUMNS, own(status.directories)),
      broker && maintenanceCards(state, most),
      diskCard('Drive headroom', DRIVE_COLUMNS, own(status.drives)),
    ];
  }));
}

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/brokers/:broker': overviewPage,
  '/brokers/:broker/settings': (view) => brokerPage(view, 'Settings', settingsCard(view)),
};
