// The latency page, and the panel that leads the start page.

import { card, field, fill, format, h, link, navigate, notice, page, segmented, select } from '../ui.js';
import { details, figures, summary } from './latency/details.js';
import { Heatmap } from './latency/heatmap.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {import('./latency/plot.js').Area} Area */

const POLL_MS = 1000;
const DEFAULT_API = 'Produce';
const DEFAULT_SECONDS = '600';
const WINDOWS = [['60', '1 min'], ['300', '5 min'], ['600', '10 min']];

/** @param {Area | null} area */
const areaText = (area) => area && [area.from, area.to, area.low, area.high].join('-');

/** @returns {Area | null} */
function parseArea(text = '') {
  const [from, to, low, high] = text.split('-').map(Number);
  return /^\d{1,12}(-\d{1,12}){3}$/.test(text) && from < to && low < high ? { from, to, low, high } : null;
}

/** @param {{ id: number, error: string | null }[]} brokers */
function outages(brokers) {
  const failed = brokers.filter((broker) => broker.error);
  const title = `No data from ${failed.length > 1 ? 'brokers' : 'broker'} ${failed.map((broker) => broker.id).join(', ')}`;
  return failed.length > 0 && notice('warn', title, format.sentence(failed[0].error ?? ''));
}

/**
 * A list for a URL parameter. Its choices are replaced only when they change, which would close an open list.
 * @param {View} view
 * @param {string} label
 */
function filter(view, label, initial = '') {
  const name = label.toLowerCase();
  const onchange = () => {
    view.setQuery({ [name]: control.value });
    view.refresh();
  };
  const control = select(name, [], { onchange });
  let shown = '';
  /** @param {(string | number)[]} values */
  const offer = (values) => {
    const current = view.query[name] ?? initial;
    const all = [...new Set([initial, ...values.map(String), current])];
    if (JSON.stringify(all) === shown) return;
    shown = JSON.stringify(all);
    fill(control, all.map((value) => h('option', { value, selected: value === current }, value || 'All')));
  };
  offer([]);
  return { element: field(label, control), offer };
}

/**
 * Loads the data. The chart stays outside the polled region, so that a redraw cannot interrupt a selection.
 * @param {View} view
 * @param {HTMLElement} chart Hidden if the request is refused.
 * @param {object} parameters
 */
async function load(view, chart, parameters) {
  try {
    return await view.get('latency', { api: DEFAULT_API, seconds: DEFAULT_SECONDS, ...parameters });
  } catch (/** @type {any} */ error) {
    chart.hidden ||= !error.isTransient;
    throw error;
  }
}

/** @param {View} view */
function latencyPage(view) {
  /** @param {Record<string, string | null>} query */
  const apply = (query) => {
    view.setQuery(query);
    view.refresh();
  };
  const heatmap = new Heatmap(view, { height: 250, hasLanes: true }, (area) => apply({ area: areaText(area) }));
  heatmap.selection = parseArea(view.query.area);
  const [api, broker, shard] = [filter(view, 'API', DEFAULT_API), filter(view, 'Broker'), filter(view, 'Shard')];
  const actions = [
    segmented('Colour', [['stage', 'Stage'], ['count', 'Count']], view.query.colour ?? 'stage', (colour) => apply({ colour })),
    segmented('Period', WINDOWS, view.query.seconds ?? DEFAULT_SECONDS, (seconds) => apply({ seconds })),
  ];
  const top = h('div', { class: 'stack' });
  const chart = h('div', { class: 'stack', hidden: true }, top,
    card({ title: 'Requests by latency', subtitle: 'Drag over an area to explain it.', actions }, heatmap.element));
  const region = view.live(() => load(view, chart, { ...view.query, ...heatmap.selection }), (data) => {
    const { apis, brokers, shards } = data.heatmap;
    api.offer(apis);
    broker.offer(brokers.map((/** @type {{ id: number }} */ { id }) => id));
    shard.offer([...Array(shards).keys()]);
    fill(top, outages(brokers), figures(data));
    chart.hidden = false;
    heatmap.show(data.heatmap, view.query.colour === 'count');
    return details(data, () => heatmap.select(null));
  }, POLL_MS);
  const filters = h('div', { class: 'row latency-filters' }, api.element, broker.element, shard.element);
  return page({ title: 'Latency', subtitle: 'Where requests spend their time inside the brokers.', actions: filters }, chart, region);
}

/** @param {View} view */
export function latencyPanel(view) {
  const heatmap = new Heatmap(view, { height: 130, hasLanes: false }, (area) => area && navigate(['latency'], { area: areaText(area) }));
  const chart = h('div', { hidden: true }, heatmap.element);
  const region = view.live(() => load(view, chart, {}), (data) => {
    chart.hidden = false;
    heatmap.show(data.heatmap, false);
    return summary(data);
  }, POLL_MS);
  return card({ title: 'Produce latency', actions: link('Explore', ['latency']) }, h('div', { class: 'latency-panel' }, chart, region));
}

/** @type {import('../ui.js').Routes} */
export const routes = { '/latency': latencyPage };
