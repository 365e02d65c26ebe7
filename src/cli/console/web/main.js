// Starts the session, and shows the page that the URL's fragment names.

import { TOKEN_KEY } from './api.js';
import { applyTheme, showEntry, showFrame, showLogin, showTokenHelp } from './frame.js';
import { routes as brokers } from './pages/brokers.js';
import { routes as cluster } from './pages/cluster.js';
import { routes as groups } from './pages/groups.js';
import { routes as latency } from './pages/latency.js';
import { routes as records } from './pages/records.js';
import { routes as roles } from './pages/roles.js';
import { routes as schemas } from './pages/schemas.js';
import { routes as security } from './pages/security.js';
import { routes as top } from './pages/top.js';
import { routes as topics } from './pages/topics.js';
import { routes as transactions } from './pages/transactions.js';
import { finishSso } from './sso.js';
import { ApiError, card, describe, empty, failure, get, link, notice, page, redraw, session } from './ui.js';
import { View } from './view.js';

const ROUTES = Object.entries({
  ...cluster, ...brokers, ...latency, ...top, ...records, ...topics, ...schemas, ...groups, ...transactions, ...security, ...roles,
});

let visit = new AbortController();
/** @type {{ path: string, view: View } | null} */
let shown = null;
/** @type {ReturnType<typeof showFrame> | null} */
let frame = null;
/** Why single sign-on has just failed. */
let ssoProblem = '';

/**
 * Returns the parameters of a path, or null if it does not match.
 * @param {string} pattern
 * @param {string} path
 */
function match(pattern, path) {
  const found = new RegExp(`^${pattern.replace(/:(\w+)/g, '(?<$1>[^/]*)')}$`).exec(path);
  try {
    return found && Object.fromEntries(Object.entries(found.groups ?? {}).map(([name, text]) => [name, decodeURIComponent(text)]));
  } catch {
    return null;
  }
}

/**
 * @param {string} path
 * @param {View['query']} query
 */
function draw(path, query) {
  for (const [pattern, drawPage] of ROUTES) {
    const params = match(pattern, path);
    if (!params) continue;
    shown = { path, view: new View(params, query, visit.signal) };
    return drawPage(shown.view);
  }
  return page({ title: 'Not found' }, card({}, empty('There is no such page', link('Go to the cluster', []), { icon: 'search' })));
}

function leave() {
  visit.abort();
  visit = new AbortController();
  shown = null;
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
}

function destination() {
  const [path, search] = (location.hash.slice(1) || '/').split(/\?(.*)/);
  return { path, query: Object.fromEntries(new URLSearchParams(search)) };
}

function route() {
  if (!frame) return;
  leave();
  const { path, query } = destination();
  frame.mark(path.split('/')[1]);
  redraw(frame.main, () => draw(path, query));
}

const linkedToken = () => /^#token=([!-~]*)/.exec(location.hash)?.[1];

/**
 * Moves a token from the URL to the storage, so that a copied link does not contain it. Anyone can write a link, so the
 * token must be the one that a console without logins has printed.
 */
async function takeToken() {
  const token = linkedToken();
  if (token === undefined) return;
  history.replaceState(null, '', '#/');
  const linked = await get('session', {}, undefined, token).catch(() => null);
  if (linked && !linked.login) localStorage.setItem(TOKEN_KEY, token);
}

async function start() {
  try {
    Object.assign(session, await get('session'));
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 401)) showEntry(failure(error, start));
    return;
  }
  frame = showFrame();
  route();
}

addEventListener('hashchange', () => {
  if (linkedToken() !== undefined) return location.reload();
  const { path, query } = destination();
  if (shown?.path === path && shown.view.onquery?.(query)) return;
  route();
  scrollTo(0, 0);
  if (!frame?.main.contains(document.activeElement)) frame?.main.focus({ preventScroll: true });
});

addEventListener('unauthenticated', (event) => {
  const { login, mechanisms = [], sso } = /** @type {CustomEvent<ApiError>} */ (event).detail.body;
  leave();
  localStorage.removeItem(TOKEN_KEY);
  const problem = frame ? notice('info', 'Your session has ended.') : ssoProblem && notice('bad', 'Single sign-on failed', ssoProblem);
  if (login) showLogin(mechanisms, sso, problem);
  else showTokenHelp();
  frame = null;
});

// Another tab has logged in or out, or switched the theme.
addEventListener('storage', ({ key }) => (key === 'theme' ? applyTheme() : [TOKEN_KEY, null].includes(key) && location.reload()));

addEventListener('keydown', (event) => {
  const box = document.querySelector('input[type=search]');
  const isTyping = document.activeElement?.closest('input, textarea, select, dialog');
  if (event.key !== '/' || isTyping || !(box instanceof HTMLInputElement)) return;
  event.preventDefault();
  box.focus();
});

applyTheme();
takeToken().then(finishSso).catch((error) => (ssoProblem = describe(error))).then(start);
