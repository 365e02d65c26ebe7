// The building blocks of pages. base.css also has classes for layout and text: `stack`, `row`, `grow`, `columns`,
// `toolbar`, `muted`, `small`, `mono`, `nowrap`, and `tone` together with the name of a tone.

import { ApiError, session } from './api.js';
import { h, svg, visible } from './dom.js';
import { MISSING, sentence } from './format.js';
import { icon } from './icons.js';
import { href } from './view.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {'neutral' | 'ok' | 'warn' | 'bad' | 'info'} Tone */
/** @typedef {{ kind?: 'primary' | 'danger' | 'quiet', icon?: string, iconOnly?: boolean, disabled?: boolean }} Look */

const TOAST_MS = 5000;
const TONE_ICONS = { neutral: 'info', info: 'info', ok: 'check', warn: 'warning', bad: 'error' };

/**
 * The frame of a page. Its children are stacked.
 * @param {{ title: string, subtitle?: Child, crumbs?: Node[], badges?: Child, actions?: Child }} head
 * @param {Child[]} children
 */
export function page({ title, subtitle, crumbs, badges, actions }, ...children) {
  document.title = `${visible(title)} · Ringlog`;
  const heading = h('div', { class: 'grow' },
    crumbs && h('nav', { class: 'crumbs', 'aria-label': 'Breadcrumb' }, crumbs.map((crumb) => [crumb, icon('right')])),
    h('div', { class: 'row' }, h('h1', null, title), badges),
    subtitle && h('div', { class: 'muted' }, subtitle));
  const head = h('header', { class: 'page-head' }, heading, h('div', { class: 'row' }, actions));
  return h('div', { class: 'stack page' }, head, children);
}

/**
 * A panel, which is a region named by its title. Tables inside it reach its edges.
 * @param {{ title?: string, subtitle?: Child, actions?: Child }} head
 * @param {Child[]} children
 */
export function card({ title, subtitle, actions }, ...children) {
  const head = title && h('header', { class: 'row' },
    h('div', { class: 'grow' }, h('h2', null, title), subtitle && h('div', { class: 'muted small' }, subtitle)),
    actions);
  return h('section', { class: 'card stack', 'aria-label': title }, head, children);
}

/**
 * @param {Child} label
 * @param {(string | number)[]} path
 * @param {import('./view.js').Query} [query]
 */
export const link = (label, path, query) => h('a', { href: href(path, query) }, label);

/**
 * @param {[label: string, url: string][]} items
 * @param {string} current The label of the open tab.
 */
export function tabs(items, current) {
  const links = items.map(([label, url]) => h('a', { href: url, 'aria-current': label === current && 'page' }, label));
  return h('nav', { class: 'tabs', 'aria-label': 'Sections' }, links);
}

/**
 * A button. It ignores clicks until the promise of `onclick` settles, and shows a failed request as a toast.
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {Look} look
 */
export function button(label, onclick, { kind, icon: name, iconOnly, disabled } = {}) {
  const named = iconOnly ? { title: label, 'aria-label': label } : {};
  const classes = `button ${kind ?? ''} ${iconOnly ? 'square' : ''}`;
  const element = h('button', { type: 'button', class: classes, disabled, ...named }, name && icon(name), !iconOnly && label);
  element.addEventListener('click', () => whileBusy(element, onclick, (message) => toast(message, 'bad')));
  return element;
}

/**
 * Runs the action of a button, unless it is running. A disabled button would lose the keyboard focus.
 * @param {HTMLElement} control
 * @param {() => unknown} action
 * @param {(message: string) => void} onerror
 */
export async function whileBusy(control, action, onerror) {
  if (control.classList.contains('busy')) return;
  control.classList.add('busy');
  try {
    await action();
  } catch (error) {
    if (!(error instanceof DOMException && error.name === 'AbortError')) onerror(describe(error));
  } finally {
    control.classList.remove('busy');
  }
}

/**
 * A button that changes the cluster. A read-only console leaves it out.
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {Look} [look]
 */
export const changeButton = (label, onclick, look) => (session.read_only ? null : button(label, onclick, look));

/**
 * @param {Child} text
 * @param {Tone} tone
 */
export const badge = (text, tone = 'neutral') => h('span', { class: `badge ${tone}` }, text);

/** @param {Child[]} tiles */
export const stats = (...tiles) => h('div', { class: 'stats' }, tiles);

/**
 * A tile for `stats`.
 * @param {string} label
 * @param {Child} value
 * @param {{ detail?: Child, tone?: Tone }} options
 */
export function stat(label, value, { detail, tone } = {}) {
  return h('div', { class: 'stat', role: 'group', 'aria-label': label },
    h('div', { class: 'muted small' }, label),
    h('div', { class: tone ? `figure tone ${tone}` : 'figure' }, value),
    detail && h('div', { class: 'muted small' }, detail));
}

/**
 * A list of labelled values.
 * @param {Record<string, Child>} values
 */
export function facts(values) {
  const items = Object.entries(values).map(([name, value]) => [h('dt', null, name), h('dd', null, value ?? MISSING)]);
  return h('dl', { class: 'facts' }, items.map((item) => h('div', null, item)));
}

/**
 * A bar for progress or usage.
 * @param {number} share From 0 to 1.
 * @param {string} label For screen readers.
 * @param {Tone} tone
 */
export function meter(share, label, tone = 'info') {
  const percent = Math.round(Math.min(Math.max(share || 0, 0), 1) * 100);
  return h('span', { class: `meter ${tone}`, role: 'progressbar', 'aria-label': label, 'aria-valuenow': percent },
    h('span', { style: { width: `${percent}%` } }));
}

/**
 * A small line chart whose scale starts at zero. Null values interrupt the line.
 * @param {(number | null)[]} values
 * @param {string} label For screen readers.
 * @param {Tone} tone
 */
export function sparkline(values, label, tone = 'info') {
  const top = Math.max(...values.map(Number)) || 1;
  const points = values.length === 1 ? [values[0], values[0]] : values;
  let line = '';
  let area = '';
  points.forEach((value, index) => {
    if (value === null) return;
    const [x, y] = [2 + (76 * index) / (points.length - 1), 18 - (16 * value) / top];
    const [isFirst, isLast] = [index - 1, index + 1].map((neighbour) => typeof points[neighbour] !== 'number');
    line += `${isFirst ? 'M' : 'L'}${x} ${y}h0`;
    area += `${isFirst ? `M${x} 19` : ''}L${x} ${y}${isLast ? 'V19z' : ''}`;
  });
  return svg('svg', { class: `sparkline ${tone}`, viewBox: '0 0 80 20', role: 'img', 'aria-label': label },
    svg('path', { class: 'area', d: area }), svg('path', { d: line }));
}

/**
 * A coloured message box.
 * @param {Tone} tone
 * @param {Child} title
 * @param {Child[]} details
 */
export function notice(tone, title, ...details) {
  return h('div', { class: `notice ${tone}`, role: tone === 'bad' ? 'alert' : 'status' },
    icon(TONE_ICONS[tone]), h('div', { class: 'grow' }, h('strong', null, title), h('div', null, details)));
}

/**
 * Reports the result of an action for a few seconds.
 * @param {string} message
 * @param {Tone} tone
 */
export function toast(message, tone = 'ok') {
  const element = notice(tone, message);
  // A modal dialog covers everything outside it.
  (document.querySelector('dialog.drawer .toasts') ?? document.getElementById('toasts'))?.append(element);
  setTimeout(() => element.remove(), tone === 'ok' ? TOAST_MS : 2 * TOAST_MS);
}

/**
 * Stands in for content that does not exist.
 * @param {string} title
 * @param {Child} [hint] What the user can do about it.
 * @param {{ icon?: string, action?: Child }} options
 */
export function empty(title, hint, { icon: name = 'inbox', action } = {}) {
  return h('div', { class: 'empty' }, icon(name), h('strong', null, title), hint && h('p', { class: 'muted' }, hint), action);
}

export const loading = () => h('div', { class: 'loading', role: 'status', 'aria-label': 'Loading' }, h('i'), h('i'), h('i'));

/**
 * The message of an error. A bug is also reported as uncaught, so that the browser tests fail.
 * @param {unknown} error
 */
export function describe(error) {
  if (error instanceof TypeError || error instanceof ReferenceError) reportError(error);
  return sentence(error instanceof Error ? error.message : String(error));
}

/**
 * Stands in for content that could not be loaded.
 * @param {unknown} error
 * @param {() => unknown} [retry]
 */
export function failure(error, retry) {
  const status = error instanceof ApiError ? error.status : 0;
  let element;
  if (status === 403) element = empty('Not authorized', describe(error), { icon: 'lock' });
  else if (status === 404) element = empty('Not found', describe(error), { icon: 'search' });
  else element = empty('Request failed', describe(error), { icon: 'warning', action: retry && button('Try again', retry) });
  element.setAttribute('role', 'alert');
  return element;
}
