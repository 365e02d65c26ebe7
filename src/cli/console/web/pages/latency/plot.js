// The geometry of the heatmap, and its drawing on a canvas.

import { color, format } from '../../ui.js';
import { micros } from './labels.js';

/** @typedef {{ from: number, to: number, low: number, high: number }} Area Seconds and bands, without the ends. */
/** @typedef {{ second: number, band: number }} Point */
/** @typedef {{ step: number, columns: Column[], bands_us: number[] }} Data */
/** @typedef {{ height: number, hasLanes: boolean }} Shape */
/** @typedef {CanvasRenderingContext2D} Context */

/**
 * @typedef {object} Column
 * @property {number} second
 * @property {boolean} is_sampled
 * @property {number[]} missing Brokers.
 * @property {[band: number, count: number, stage: string][]} cells
 * @property {number | null} p99_us
 * @property {number} stall_us
 * @property {Record<string, number>} background The share of the time that each class was at a disk.
 * @property {Record<string, number>} events
 */

const TOP = 6;
const AXIS_HEIGHT = 24;
const LANE_HEIGHT = 17;
const TIME_LABEL_WIDTH = 84;
const BANDS_PER_DOUBLING = 4;
const BANDS_MIN = 24;
// About 1 ms: the middle of an empty plot.
const MIDDLE_BAND = 40;
// A stall of this length fills its lane.
const LONG_STALL_US = 100_000;

/** @type {(value: number, least: number, most: number) => number} */
const clamp = (value, least, most) => Math.min(Math.max(value, least), most);

/**
 * @param {Column[]} columns
 * @returns {{ name: string, tone: string, levels: number[] }[]}
 */
function lanes(columns) {
  const classes = new Set(['flush', ...columns.flatMap((column) => Object.keys(column.background)).sort()]);
  const events = columns.map((column) => Object.keys(column.events).length);
  return [
    { name: 'stalls', tone: '--bad', levels: columns.map((column) => column.stall_us / LONG_STALL_US) },
    ...[...classes].map((name) => ({ name, tone: '--accent', levels: columns.map((column) => column.background[name]) })),
    ...(events.some(Boolean) ? [{ name: 'events', tone: '--warn', levels: events }] : []),
  ];
}

export class Plot {
  /**
   * @param {Data} data
   * @param {Shape} shape
   * @param {number} width
   */
  constructor(data, { height, hasLanes }, width) {
    this.data = data;
    this.cells = data.columns.flatMap((column) => column.cells);
    this.peak = Math.max(...this.cells.map(([, count]) => count), 1);
    const bands = this.cells.length ? this.cells.map(([band]) => band) : [MIDDLE_BAND];
    const [least, most] = [Math.min(...bands), Math.max(...bands) + 1];
    const margin = Math.max((BANDS_MIN - (most - least)) / 2, 0);
    // Whole doublings keep the axis from moving every second.
    this.low = Math.max(Math.floor((least - margin) / BANDS_PER_DOUBLING) * BANDS_PER_DOUBLING, 0);
    this.high = Math.min(Math.ceil((most + margin) / BANDS_PER_DOUBLING) * BANDS_PER_DOUBLING, data.bands_us.length - 1);
    this.from = data.columns[0].second;
    this.to = this.from + data.columns.length * data.step;
    this.lanes = hasLanes ? lanes(data.columns) : [];
    this.left = hasLanes ? 82 : 50;
    this.width = width;
    this.bottom = TOP + height;
    this.height = this.bottom + AXIS_HEIGHT + this.lanes.length * LANE_HEIGHT;
  }

  /** @param {number} second */
  x(second) {
    return Math.round(this.left + (this.width - this.left) * clamp((second - this.from) / (this.to - this.from), 0, 1));
  }

  /** @param {number} band */
  y(band) {
    return Math.round(this.bottom - (this.bottom - TOP) * clamp((band - this.low) / (this.high - this.low), 0, 1));
  }

  /**
   * The band of a latency, with a fraction.
   * @param {number} us
   */
  bandOf(us) {
    const starts = this.data.bands_us;
    const next = starts.findIndex((start) => start > us);
    return next < 0 ? starts.length - 1 : next - (starts[next] - us) / (starts[next] - starts[next - 1]);
  }

  /**
   * The nearest cell.
   * @param {Point} point
   */
  snap({ second, band }) {
    const { step } = this.data;
    return {
      second: Math.floor(clamp(second, this.from, this.to - 1) / step) * step,
      band: Math.floor(clamp(band, this.low, this.high - 1)),
    };
  }

  /** @param {MouseEvent} event */
  pointAt({ offsetX, offsetY }) {
    return this.snap({
      second: this.from + ((offsetX - this.left) / (this.width - this.left)) * (this.to - this.from),
      band: this.low + ((this.bottom - offsetY) / (this.bottom - TOP)) * (this.high - this.low),
    });
  }

  /**
   * @param {Area} area
   * @returns {[x: number, y: number, width: number, height: number]}
   */
  box({ from, to, low, high }) {
    return [this.x(from), this.y(high), this.x(to) - this.x(from), this.y(low) - this.y(high)];
  }

  /**
   * @param {HTMLCanvasElement} canvas
   * @param {boolean} byCount
   */
  draw(canvas, byCount) {
    canvas.width = Math.round(this.width * devicePixelRatio);
    canvas.height = Math.round(this.height * devicePixelRatio);
    canvas.style.height = `${this.height}px`;
    const context = /** @type {Context} */ (canvas.getContext('2d'));
    context.scale(devicePixelRatio, devicePixelRatio);
    context.font = `11px ${getComputedStyle(canvas).fontFamily}`;
    context.textBaseline = 'middle';
    this.drawGaps(context);
    this.drawAxes(context);
    this.drawCells(context, byCount);
    this.drawP99(context);
    this.drawLanes(context);
  }

  /**
   * Shades the time without any sample, and hatches the time in which a broker is missing.
   * @param {Context} context
   */
  drawGaps(context) {
    const missing = new Path2D();
    context.fillStyle = color('--sunken');
    for (const column of this.data.columns) {
      const box = this.box({ from: column.second, to: column.second + this.data.step, low: this.low, high: this.high });
      if (!column.is_sampled) context.fillRect(...box);
      if (column.missing.length) missing.rect(...box);
    }
    const hatching = new Path2D();
    for (let x = -this.bottom; x < this.width; x += 8) {
      hatching.moveTo(x, this.bottom);
      hatching.lineTo(x + this.bottom, 0);
    }
    context.save();
    context.clip(missing);
    context.globalAlpha = 0.35;
    context.strokeStyle = color('--muted');
    context.stroke(hatching);
    context.restore();
  }

  /** @param {Context} context */
  drawAxes(context) {
    const grid = new Path2D();
    grid.rect(this.left, this.bottom, this.width, 1);
    context.fillStyle = color('--muted');
    context.textAlign = 'right';
    const multiples = (this.bottom - TOP) / (this.high - this.low) > 4 ? [1, 3] : [1];
    for (let decade = 1; decade < 1e9; decade *= 10) {
      for (const us of multiples.map((multiple) => multiple * decade)) {
        const band = this.bandOf(us);
        if (band < this.low || band >= this.high) continue;
        context.fillText(micros(us), this.left - 8, this.y(band));
        grid.rect(this.left, this.y(band), this.width, 1);
      }
    }
    context.textAlign = 'center';
    const every = [10, 20, 30, 60, 120].find((seconds) => this.x(this.from + seconds) - this.left >= TIME_LABEL_WIDTH) ?? 300;
    for (let second = Math.ceil(this.from / every) * every; second < this.to; second += every) {
      const x = this.x(second);
      grid.rect(x, this.bottom, 1, 5);
      if (x < this.width - TIME_LABEL_WIDTH / 3) context.fillText(format.clock(second * 1000), x, this.bottom + 14);
    }
    context.fillStyle = color('--border');
    context.fill(grid);
  }

  /**
   * @param {Context} context
   * @param {boolean} byCount
   */
  drawCells(context, byCount) {
    const stages = [...new Set(this.cells.map(([, , stage]) => stage))];
    const colours = new Map(stages.map((stage) => [stage, color(byCount ? '--accent' : `--stage-${stage}`)]));
    const gap = (this.width - this.left) / this.data.columns.length > 6 ? 1 : 0;
    // A single slow request must stay visible beside a million fast ones.
    const faintest = byCount ? 0.18 : 0.3;
    for (const { second, cells } of this.data.columns) {
      for (const [band, count, stage] of cells) {
        const [x, y, width, height] = this.box({ from: second, to: second + this.data.step, low: band, high: band + 1 });
        context.globalAlpha = this.peak > 1 ? faintest + ((1 - faintest) * Math.log(count)) / Math.log(this.peak) : 1;
        context.fillStyle = colours.get(stage) || color('--muted');
        context.fillRect(x, y, width - gap, height);
      }
    }
    context.globalAlpha = 1;
  }

  /** @param {Context} context */
  drawP99(context) {
    const line = new Path2D();
    this.data.columns.forEach(({ second, p99_us: us }, index, columns) => {
      if (us) line[columns[index - 1]?.p99_us ? 'lineTo' : 'moveTo'](this.x(second + this.data.step / 2), this.y(this.bandOf(us)));
    });
    context.strokeStyle = color('--text');
    context.lineJoin = 'round';
    context.stroke(line);
  }

  /** @param {Context} context */
  drawLanes(context) {
    const full = LANE_HEIGHT - 3;
    context.textAlign = 'right';
    this.lanes.forEach(({ name, tone, levels }, index) => {
      const bottom = this.bottom + AXIS_HEIGHT + (index + 1) * LANE_HEIGHT;
      context.fillStyle = color('--muted');
      context.fillText(name, this.left - 8, bottom - full / 2);
      context.fillStyle = color('--sunken');
      context.fillRect(this.left, bottom, this.width, -full);
      context.fillStyle = color(tone);
      this.data.columns.forEach(({ second }, column) => {
        const width = Math.max(this.x(second + this.data.step) - this.x(second) - 1, 1);
        if (levels[column]) context.fillRect(this.x(second), bottom, width, -clamp(Math.round(levels[column] * full), 1, full));
      });
    });
  }
}
