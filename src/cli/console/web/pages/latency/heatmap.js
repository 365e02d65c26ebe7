// The heatmap as a control: selection by pointer and keyboard, a tooltip and a legend.

import { fill, format, h } from '../../ui.js';
import { eventLabels, inPipelineOrder, micros, stageLabel, timeRange } from './labels.js';
import { Plot } from './plot.js';

/** @typedef {import('./plot.js').Area} Area */
/** @typedef {import('./plot.js').Point} Point */

/** @type {Record<string, number[]>} */
const MOVES = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, 1], ArrowDown: [0, -1], PageUp: [0, 8], PageDown: [0, -8] };
const MESSAGE_WIDTH = 160;
const KEYS = 'Arrow keys move, Shift extends, Enter selects, Escape clears.';

/** @type {(kind: string, label: string) => HTMLElement} */
const swatch = (kind, label) => h('span', { class: 'swatch' }, h('i', { class: kind }), label);

export class Heatmap {
  /** @type {Area | null} */
  selection = null;
  /** @type {Point | null} */
  #cursor = null;
  /** @type {Point | null} Where the selection in progress began. */
  #anchor = null;
  /** @type {import('./plot.js').Data | null} */
  #data = null;
  /** @type {Plot | null} */
  #plot = null;
  #byCount = false;
  #canvas = h('canvas', { tabindex: 0, role: 'application', 'aria-label': 'Latency heatmap', 'aria-description': KEYS });
  #selectionBox = h('div', { class: 'heatmap-selection', hidden: true });
  #cursorBox = h('div', { class: 'heatmap-cursor', hidden: true });
  #tooltip = h('div', { class: 'heatmap-tooltip small', role: 'tooltip', 'aria-live': 'polite', hidden: true });
  #message = h('div', { class: 'heatmap-message muted' });
  #legend = h('div', { class: 'heatmap-legend muted small' });

  /**
   * @param {import('../../ui.js').View} view
   * @param {import('./plot.js').Shape} shape
   * @param {(area: Area | null) => void} onselect
   */
  constructor({ signal }, shape, onselect) {
    const canvas = this.#canvas;
    this.shape = shape;
    this.onselect = onselect;
    this.element = h('div', { class: 'heatmap' }, canvas, this.#message, this.#selectionBox, this.#cursorBox, this.#tooltip, this.#legend);
    canvas.addEventListener('pointerdown', (event) => {
      if (event.button !== 0) return;
      canvas.setPointerCapture(event.pointerId);
      this.#move(this.#plot?.pointAt(event), this.#plot?.pointAt(event));
    });
    canvas.addEventListener('pointermove', (event) => this.#move(this.#plot?.pointAt(event), this.#anchor));
    canvas.addEventListener('pointerup', () => this.#anchor && this.#confirm());
    for (const type of ['pointerleave', 'pointercancel', 'blur']) canvas.addEventListener(type, () => this.#move());
    canvas.addEventListener('keydown', (event) => this.#press(event) && event.preventDefault());
    for (const type of ['themechange', 'resize']) addEventListener(type, () => this.#draw(), { signal });
  }

  /**
   * @param {import('./plot.js').Data} data
   * @param {boolean} byCount
   */
  show(data, byCount) {
    this.#data = data;
    this.#byCount = byCount;
    // The plot stands still while the user selects.
    if (!this.#anchor) this.#draw();
  }

  /** @param {Area | null} area */
  select(area) {
    this.selection = area;
    this.#move(area && this.#cursor);
    this.onselect(area);
  }

  /** @param {KeyboardEvent} event */
  #press({ key, shiftKey, altKey, metaKey }) {
    const plot = this.#plot;
    if (!plot || altKey || metaKey) return false;
    const start = plot.snap(this.#cursor ?? { second: plot.to, band: (plot.low + plot.high) / 2 });
    if (MOVES[key]) {
      const [columns, bands] = MOVES[key];
      const end = plot.snap({ second: start.second + columns * plot.data.step, band: start.band + bands });
      this.#move(end, shiftKey ? (this.#anchor ?? start) : null);
    } else if (key === 'Enter') {
      this.#cursor = start;
      this.#confirm();
    } else if (key === 'Escape') {
      this.select(null);
    } else {
      return false;
    }
    return true;
  }

  /** The cells from the anchor to the cursor. */
  #pending() {
    const [a, b] = [this.#anchor ?? this.#cursor, this.#cursor];
    return a && b && this.#plot && {
      from: Math.min(a.second, b.second),
      to: Math.max(a.second, b.second) + this.#plot.data.step,
      low: Math.min(a.band, b.band),
      high: Math.max(a.band, b.band) + 1,
    };
  }

  /** A click, or a stroke along one row or lane, selects all latencies of its time. */
  #confirm() {
    const area = this.#pending();
    if (area && this.#data) this.select(area.high - area.low > 1 ? area : { ...area, low: 0, high: this.#data.bands_us.length - 1 });
  }

  /**
   * @param {Point | null} cursor
   * @param {Point | null} anchor
   */
  #move(cursor = null, anchor = null) {
    this.#cursor = cursor;
    this.#anchor = anchor;
    this.#place(this.#selectionBox, anchor ? this.#pending() : this.selection);
    this.#place(this.#cursorBox, anchor ? null : this.#pending());
    const plot = this.#plot;
    const column = plot?.data.columns.find(({ second }) => second === cursor?.second);
    this.#tooltip.hidden = !column;
    if (!plot || !column || !cursor) return;
    const lines = h('div', null, describe(plot.data, column, cursor.band).map((line) => line && h('div', null, line)));
    // Screen readers announce every replacement.
    if (lines.textContent !== this.#tooltip.textContent) fill(this.#tooltip, lines);
    const [before, after] = [plot.x(cursor.second) - this.#tooltip.offsetWidth - 12, plot.x(cursor.second + plot.data.step) + 12];
    this.#tooltip.style.left = `${after + this.#tooltip.offsetWidth < plot.width ? after : Math.max(before, 0)}px`;
    this.#tooltip.style.top = `${Math.max(plot.y(cursor.band) - this.#tooltip.offsetHeight, 0)}px`;
  }

  /**
   * @param {HTMLElement} element
   * @param {Area | null} area
   */
  #place(element, area) {
    const box = area && this.#plot?.box(area);
    element.hidden = !box?.[2];
    box?.forEach((pixels, index) => element.style.setProperty(['left', 'top', 'width', 'height'][index], `${pixels}px`));
  }

  #draw() {
    if (!this.#data) return;
    const { columns } = this.#data;
    const plot = new Plot(this.#data, this.shape, this.element.clientWidth);
    this.#plot = plot;
    plot.draw(this.#canvas, this.#byCount);
    const isMissing = columns.some((column) => column.missing.length);
    const withoutSamples = isMissing ? 'No data' : 'Collecting samples…';
    const began = columns.find((column) => column.is_sampled || column.missing.length)?.second ?? plot.to;
    const withSamples = `${plot.cells.length ? 'Sampling began at' : 'No requests since'} ${format.clock(began * 1000)}`;
    fill(this.#message, columns.some((column) => column.is_sampled) ? withSamples : withoutSamples);
    const free = { ...plot, to: plot.cells.length ? began : plot.to };
    this.#place(this.#message, plot.box(free)[2] >= MESSAGE_WIDTH ? free : null);
    const stages = [...new Set(plot.cells.map(([, , stage]) => stage))].sort(inPipelineOrder);
    fill(this.#legend,
      this.#byCount ? swatch('ramp', `1 to ${format.count(plot.peak, 'request')}`) : stages.map(stageLabel),
      swatch('line', 'p99'),
      isMissing && swatch('hatched', 'broker missing'),
      columns.some((column) => !column.is_sampled) && swatch('shaded', 'not sampled'),
      h('span', { class: 'heatmap-keys' }, KEYS));
    this.#move(this.#cursor, this.#anchor);
  }
}

/**
 * The lines of the tooltip.
 * @param {import('./plot.js').Data} data
 * @param {import('./plot.js').Column} column
 * @param {number} band
 */
function describe({ step, bands_us: starts }, column, band) {
  const [, count = 0, stage = ''] = column.cells.find((cell) => cell[0] === band) ?? [];
  return [
    h('strong', null, timeRange(column.second, column.second + step)),
    column.is_sampled ? `${format.count(count, 'request')} of ${micros(starts[band])} to ${micros(starts[band + 1])}` : 'Not sampled',
    stage && ['Mostly in ', stageLabel(stage)],
    column.p99_us !== null && `p99: ${micros(column.p99_us)}`,
    column.stall_us > 0 && `Longest stall: ${micros(column.stall_us)}`,
    ...Object.entries(column.background).map(([name, share]) => `${name}: ${format.percent(share)} of the time`),
    ...eventLabels(column.events),
    column.missing.length > 0 && `Missing: broker ${column.missing.join(', ')}`,
  ];
}
