// What surrounds the pages: the sidebar, the theme, and the screens before a session exists.

import { TOKEN_KEY } from './api.js';
import { startSso } from './sso.js';
import {
  badge, button, card, empty, field, fill, formValues, get, h, icon, input, notice, select, session, whileBusy,
} from './ui.js';

const SECTIONS = ['Cluster', 'Latency', 'Top', 'Topics', 'Schemas', 'Groups', 'Transactions', 'Security'];
const prefersDark = matchMedia('(prefers-color-scheme: dark)');
const systemTheme = () => (prefersDark.matches ? 'dark' : 'light');

export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem('theme') ?? systemTheme();
  dispatchEvent(new Event('themechange'));
}
prefersDark.addEventListener('change', applyTheme);

/** Switching back to the system's theme follows the system again. */
function switchTheme() {
  const theme = document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark';
  if (theme === systemTheme()) localStorage.removeItem('theme');
  else localStorage.setItem('theme', theme);
  applyTheme();
}

async function logOut() {
  // The browser forgets the token even if the console is down.
  await get('logout').catch(() => {});
  localStorage.removeItem(TOKEN_KEY);
  location.replace('.');
}

const brand = () => h('div', { class: 'brand' }, h('img', { src: 'logo.svg', alt: '', width: 26, height: 26 }), 'Ringlog');

/** Shows the sidebar, beside an empty main element. */
export function showFrame() {
  const main = h('main', { tabindex: -1 });
  const links = SECTIONS.map((name, index) =>
    h('a', { href: index ? `#/${name.toLowerCase()}` : '#/' }, icon(name.toLowerCase()), name));
  /** @param {boolean} isOpen */
  const expand = (isOpen) => menu.setAttribute('aria-expanded', String(isOpen));
  /** @type {HTMLElement} */
  const menu = button('Menu', () => expand(menu.ariaExpanded !== 'true'), { kind: 'quiet', icon: 'menu', iconOnly: true });
  expand(false);
  const sidebar = h('aside', { class: 'sidebar' },
    h('header', { class: 'row' }, brand(), menu),
    h('nav', { 'aria-label': 'Main', onclick: () => expand(false) }, links),
    session.read_only && badge('Read-only', 'warn'),
    h('footer', { class: 'row' },
      h('div', { class: 'grow small' },
        h('strong', null, session.user),
        h('div', { class: 'muted', title: session.version }, `Version ${session.version.split(' ')[0]}`)),
      button('Switch theme', switchTheme, { kind: 'quiet', icon: 'theme', iconOnly: true }),
      session.login && button('Log out', logOut, { kind: 'quiet', icon: 'logout', iconOnly: true })));
  const skip = h('button', { class: 'button skip', onclick: () => main.focus() }, 'Skip to content');
  fill(document.body, skip, sidebar, main, h('div', { id: 'toasts', class: 'toasts', 'aria-live': 'polite' }));
  /** @param {string} section The first segment of the path. */
  const mark = (section) => {
    const current = links.find((link) => link.hash === `#/${section === 'brokers' ? '' : section}`);
    for (const link of links) link.setAttribute('aria-current', link === current ? 'page' : 'false');
  };
  return { main, mark };
}

/** @param {import('./ui.js').Child[]} children */
export function showEntry(...children) {
  document.title = 'Ringlog';
  fill(document.body, h('main', { class: 'entry stack' }, brand(), card({}, children)));
  document.querySelector('input')?.focus();
}

export function showTokenHelp() {
  const hint = ['Open the link that ', h('code', null, 'ringlog'), ' printed when the console started. Each start has a new token.'];
  showEntry(empty('This console needs its access token', hint, { icon: 'lock' }));
}

/**
 * @param {string[]} mechanisms The SASL mechanisms of the form.
 * @param {string | undefined} sso The start page, if the console has single sign-on.
 * @param {import('./ui.js').Child} message
 */
export function showLogin(mechanisms, sso, message) {
  const problem = h('div', null, message);
  /** @param {string} text */
  const report = (text) => fill(problem, notice('bad', text));
  const onclick = () => whileBusy(ssoButton, () => startSso(sso ?? ''), report);
  /** @type {HTMLElement} */
  const ssoButton = h('button', { class: 'button primary', onclick }, 'Log in with single sign-on');
  const hint = h('p', { class: 'muted' }, `${sso ? 'Or use' : 'Use'} your credentials for the cluster.`);
  const form = mechanisms.length > 0 && loginForm(mechanisms, !sso, report);
  showEntry(h('div', { class: 'stack' }, h('h1', null, 'Log in'), problem, sso && ssoButton, form && [hint, form]));
  if (sso) ssoButton.focus();
}

/**
 * @param {string[]} mechanisms
 * @param {boolean} isPrimary
 * @param {(message: string) => void} report
 */
function loginForm(mechanisms, isPrimary, report) {
  const credentials = h('div', { class: 'stack' });
  const drawCredentials = () => fill(credentials, mechanism.value === 'OAUTHBEARER'
    ? field('Token', input('token', { type: 'password', required: true }))
    : [
      field('User', input('user', { required: true, autocomplete: 'username', autocapitalize: 'off' })),
      field('Password', input('password', { type: 'password', required: true, autocomplete: 'current-password' })),
    ]);
  const preferred = mechanisms.find((name) => name.startsWith('SCRAM'));
  const mechanism = select('mechanism', mechanisms, { value: preferred, onchange: drawCredentials });
  drawCredentials();
  const submit = h('button', { class: `button ${isPrimary ? 'primary' : ''}` }, 'Log in');
  const form = h('form', { class: 'stack' }, credentials, mechanisms.length > 1 && field('Mechanism', mechanism), submit);
  const logIn = async () => {
    localStorage.setItem(TOKEN_KEY, (await get('login', formValues(form))).token);
    // Nothing that a page remembers may reach the next user.
    location.reload();
  };
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    whileBusy(submit, logIn, report);
  });
  return form;
}
