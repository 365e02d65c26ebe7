// Formats numbers and times. The API sends 64-bit integers as strings; a missing value is shown as a dash.

import { forConsole } from './advice.js';

/** @typedef {number | string | bigint | null | undefined} Numeric */

export const MISSING = '–';
const GROUPED = new Intl.NumberFormat('en-US', { maximumFractionDigits: 1 });
const COMPACT = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });

/**
 * @param {(value: number) => string} show
 * @returns {(value: Numeric) => string}
 */
const formatter = (show) => (value) => (Number.isFinite(Number(value ?? NaN)) ? show(Number(value)) : MISSING);

/** @param {number} value */
const rounded = (value) => String(value >= 100 ? Math.round(value) : Number(value.toPrecision(3)));

/** @param {number} value */
const padded = (value, digits = 2) => String(value).padStart(digits, '0');

/**
 * `1,234,567`, exact for any integer.
 * @param {Numeric} value
 */
export function number(value) {
  return /^-?\d+$/.test(String(value)) ? GROUPED.format(BigInt(String(value))) : formatter(GROUPED.format)(value);
}

/**
 * `1 topic`, `2 topics`.
 * @param {Numeric} value
 * @param {string} noun
 */
export const count = (value, noun, plural = `${noun}s`) => `${number(value)} ${Number(value) === 1 ? noun : plural}`;

/** `1.23M`. */
export const compact = formatter(COMPACT.format);

/** `12%` for 0.12. */
export const percent = formatter((share) => (share > 0 && share < 0.005 ? '<1%' : `${Math.round(share * 100)}%`));

/** `1.5 MiB`. */
export const bytes = formatter((value) => {
  const power = Math.floor(Math.log2(Math.max(value, 1)) / 10);
  return `${rounded(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'][power]}`;
});

/** `250 µs`, `1.5 s` or `3 h 5 min`, from milliseconds. */
export const duration = formatter((ms) => {
  if (ms > 0 && ms < 1) return `${rounded(ms * 1000)} µs`;
  if (ms < 1000) return `${rounded(ms)} ms`;
  if (ms < 60_000) return `${rounded(ms / 1000)} s`;
  const amounts = [ms / 86_400_000, (ms / 3_600_000) % 24, (ms / 60_000) % 60, (ms / 1000) % 60].map(Math.floor);
  const first = amounts.findIndex(Boolean);
  const parts = ['d', 'h', 'min', 's'].map((unit, index) => amounts[index] && `${amounts[index]} ${unit}`);
  return parts.slice(first, first + 2).filter(Boolean).join(' ');
});

/** `14:03:09` in local time, from milliseconds since the epoch. */
export const clock = formatter((ms) => new Date(ms).toTimeString().slice(0, 8));

/** `2026-03-01 14:03:09.120` in local time. Producers can set timestamps that are no date. */
export const time = formatter((ms) => {
  const date = new Date(ms);
  if (ms < 0) return MISSING;
  if (Number.isNaN(date.getTime())) return `${ms} ms`;
  const day = `${date.getFullYear()}-${padded(date.getMonth() + 1)}-${padded(date.getDate())}`;
  return `${day} ${clock(ms)}.${padded(date.getMilliseconds(), 3)}`;
});

/**
 * Adds the local zone to a date or time that has none, such as one from `time`. Other text is returned as it is.
 * @param {string} text
 */
export function zoned(text) {
  const [, day, minute = '00:00', second = ':00'] = /^\s*(\d{4}-\d\d-\d\d)(?:[\sT]+(\d\d:\d\d)(:\d\d(?:\.\d+)?)?)?\s*$/.exec(text) ?? [];
  const west = new Date(`${day}T${minute}${second}`).getTimezoneOffset();
  if (!day || Number.isNaN(west)) return text;
  return `${day} ${minute}${second}${west > 0 ? '-' : '+'}${padded(Math.floor(Math.abs(west) / 60))}:${padded(Math.abs(west) % 60)}`;
}

/**
 * Capitalizes a message of the server, words its advice for the console, and ends it with a full stop.
 * @param {string} text
 */
export const sentence = (text) => forConsole(text).replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase()).replace(/\.?$/, '.');
