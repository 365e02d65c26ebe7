// One visit to a URL: its parameters, and the requests and polling that end when the user leaves it.

import { ApiError, get } from './api.js';
import { fill, h, redraw } from './dom.js';
import { clock, sentence } from './format.js';
import { failure, loading, notice } from './widgets.js';

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query Empty values are left out. */

const POLL_MS = 3000;
const BUSY_RETRY_MS = 200;

/** @param {Query} query */
function queryString(query) {
  const entries = Object.entries(query).filter(([, value]) => value || value === 0);
  return entries.length ? `?${new URLSearchParams(entries.map(([name, value]) => [name, String(value)]))}` : '';
}

/**
 * The URL of a view: `href(['groups', id], { tab: 'members' })`.
 * @param {(string | number)[]} path
 * @param {Query} query
 */
export const href = (path, query = {}) => `#/${path.map(encodeURIComponent).join('/')}${queryString(query)}`;

/**
 * @param {(string | number)[]} path
 * @param {Query} [query]
 */
export function navigate(path, query) {
  location.hash = href(path, query);
}

/**
 * True if redrawing the element would lose a click, selected text, or the button that an open dialog returns to.
 * @param {Element} element
 */
function isInUse(element) {
  const selection = getSelection();
  if (selection && !selection.isCollapsed && element.contains(selection.anchorNode)) return true;
  return element.matches(':active') || Boolean(document.querySelector('dialog[open]') && !element.closest('dialog'));
}

export class View {
  /**
   * Offered the new query when only that part of the URL has changed, as by Back. If it returns true, the page stays.
   * @type {((query: View['query']) => boolean) | undefined}
   */
  onquery;

  /**
   * @param {Record<string, string>} params The values of the route's `:name` segments.
   * @param {Record<string, string | undefined>} query
   * @param {AbortSignal} signal Aborted when the user leaves.
   */
  constructor(params, query, signal) {
    this.params = params;
    this.query = query;
    this.signal = signal;
  }

  /**
   * Calls a route that changes nothing.
   * @param {string} route
   * @param {object} [parameters]
   */
  get(route, parameters) {
    return get(route, parameters, this.signal);
  }

  /**
   * Merges values into `query` and the URL, without drawing the page again.
   * @param {Query} changes
   */
  setQuery(changes) {
    if (this.signal.aborted) return;
    const text = queryString({ ...this.query, ...changes });
    this.query = Object.fromEntries(new URLSearchParams(text));
    history.replaceState(history.state, '', (location.hash.split('?')[0] || '#/') + text);
  }

  /**
   * The same as a step in the history, which Back undoes.
   * @param {Query} changes
   * @param {object} [state] Becomes `history.state`.
   */
  pushQuery(changes, state) {
    if (this.signal.aborted || queryString({ ...this.query, ...changes }) === queryString(this.query)) return;
    history.pushState(state, '');
    this.setQuery(changes);
  }

  /**
   * A copy whose requests and polls also end at this signal.
   * @param {AbortSignal} signal
   */
  until(signal) {
    return new View(this.params, this.query, AbortSignal.any([this.signal, signal]));
  }

  /** Repeats every poll now. A successful `change` does this too. */
  refresh() {
    dispatchEvent(new Event('refresh'));
  }

  /**
   * Loads now, and again `everyMs` after each response while the tab is visible. With 0, only a refresh loads again.
   * @template T
   * @param {() => Promise<T>} load
   * @param {(data: T) => void} ondata
   * @param {(error: unknown) => void} onerror
   * @returns {() => void} Loads again at once, and discards the response in flight.
   */
  poll(load, ondata, onerror, everyMs = POLL_MS) {
    const { signal } = this;
    let timer = 0;
    let latest = 0;
    let isDue = false;
    const run = () => {
      clearTimeout(timer);
      isDue = document.hidden && latest > 0;
      if (signal.aborted || isDue) return;
      const turn = ++latest;
      /** @param {(result: any) => void} handle */
      const settle = (handle) => (/** @type {unknown} */ result) => {
        if (signal.aborted || turn !== latest) return;
        if (everyMs) timer = setTimeout(run, everyMs);
        handle(result);
      };
      load().then(settle(ondata), settle(onerror));
    };
    addEventListener('refresh', run, { signal });
    document.addEventListener('visibilitychange', () => isDue && run(), { signal });
    run();
    return run;
  }

  /**
   * A region that polls, with loading and error states. During an outage the last data stays, below a warning.
   * `draw` runs when the data has changed. It must not call `live` or `pagedTable`, but may reuse their elements.
   * @template T
   * @param {() => Promise<T>} load
   * @param {(data: T) => import('./dom.js').Child} draw
   */
  live(load, draw, everyMs = POLL_MS) {
    const warning = h('div');
    const content = h('div', { class: 'stack' }, loading());
    let shown = '';
    let loadedAt = 0;
    let timer = 0;
    /** @param {T} data */
    const show = (data) => {
      clearTimeout(timer);
      const text = JSON.stringify([data, this.query]);
      if (text === shown || this.signal.aborted) return;
      if (shown && isInUse(content)) {
        timer = setTimeout(show, BUSY_RETRY_MS, data);
        return;
      }
      shown = text;
      redraw(content, () => draw(data));
    };
    /** @param {T} data */
    const ondata = (data) => {
      loadedAt = Date.now();
      fill(warning);
      show(data);
    };
    /** @param {unknown} error */
    const onerror = (error) => {
      if (shown && error instanceof ApiError && error.isTransient) {
        fill(warning, notice('warn', `Last updated at ${clock(loadedAt)}`, sentence(error.message)));
        return;
      }
      clearTimeout(timer);
      shown = '';
      fill(warning);
      fill(content, failure(error, reload));
    };
    const reload = this.poll(load, ondata, onerror, everyMs);
    return Object.assign(h('div', { class: 'stack live' }, warning, content), { reload });
  }
}
