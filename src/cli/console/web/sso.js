// Single sign-on. The tab keeps the login's key and its page while it is at the identity provider.

import { TOKEN_KEY, get } from './api.js';

const PENDING_KEY = `sso:${TOKEN_KEY}`;

/** @param {string} home The start page, to which the provider returns. */
export async function startSso(home) {
  // Another origin has another storage.
  if (new URL(home).origin !== location.origin) throw new Error(`single sign-on works only at ${home}`);
  openProvider(await get('login/sso'));
}

/** @param {{ url: string, key: string }} login */
function openProvider({ url, key }) {
  sessionStorage.setItem(PENDING_KEY, JSON.stringify({ key, hash: location.hash }));
  location.assign(url);
}

/** Logs in if the URL has the provider's response. Only a fragment is restored, so the tab stays on the console. */
export async function finishSso() {
  const response = new URLSearchParams(location.search);
  if (!response.has('state')) return;
  const { key, hash = '' } = JSON.parse(sessionStorage.getItem(PENDING_KEY) ?? '{}');
  sessionStorage.removeItem(PENDING_KEY);
  history.replaceState(null, '', Object.assign(new URL(location.href), { search: '', hash }));
  const login = await get('login', { ...Object.fromEntries(response), key });
  if (login.token) localStorage.setItem(TOKEN_KEY, login.token);
  // The console has started the login again with fewer scopes.
  else openProvider(login);
}
