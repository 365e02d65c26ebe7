// One broker: its maintenance and decommission with their progress, and its settings.

import {
  card, change, changeButton, checkbox, confirmByName, empty, format, formDialog, h, href, link, meter, notice, page, stat, stats, table, tabs,
} from '../ui.js';
import { MOVE_COLUMNS } from './cluster.js';
import { messages, settingsCard, tag } from './common.js';

/** @typedef {import('../ui.js').View} View */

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

/** @param {View} view */
function overviewPage(view) {
  let most = { replicas: 0, leaders: 0 };
  return brokerPage(view, 'Overview', view.live(() => view.get('brokers/describe', view.params), (state) => {
    const { broker, balance } = state;
    if (!broker) return card({}, empty('This broker is not registered', 'It was removed from the cluster, or never joined it.', { icon: 'cluster' }));
    const { node, mode, replicas, leaders } = broker;
    most = { replicas: Math.max(most.replicas, replicas), leaders: Math.max(most.leaders, leaders) };
    const actions = [
      mode === 'active' ? changeButton('Start maintenance', () => startMaintenance(node)) : changeButton('Return to service', () => recommission(node)),
      mode !== 'draining' && changeButton('Decommission', () => decommission(node), { kind: 'danger' }),
    ];
    return [
      stats(
        stat('State', broker.is_fenced ? 'Fenced' : 'Serving', { detail: tag(mode, mode === 'active' ? 'neutral' : 'warn'), tone: broker.is_fenced && 'bad' }),
        stat('Quorum role', broker.is_voter ? 'Voter' : 'Learner', { detail: state.is_controller && tag('controller', 'info') }),
        stat('Leaders', format.number(leaders)),
        stat('Replicas', format.number(replicas))),
      card({ title: 'Maintenance and decommission', actions: h('div', { class: 'row' }, actions) },
        progress(state, most),
        mode !== 'active' && balance.blocked.length > 0 && notice('warn', 'The balancer is blocked', messages(balance.blocked))),
      balance.move_count > 0 && card({ title: 'Moves', subtitle: `${format.number(balance.move_count)} to or from this broker` },
        table({ label: 'Moves', columns: MOVE_COLUMNS.filter(({ title }) => title) }, balance.moves)),
    ];
  }));
}

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/brokers/:broker': overviewPage,
  '/brokers/:broker/settings': (view) => brokerPage(view, 'Settings', settingsCard(view)),
};
