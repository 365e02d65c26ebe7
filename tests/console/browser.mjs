// Headless Chromium, with pages that record script errors, policy violations and requests to other origins.

import { existsSync } from 'node:fs';

import { PATIENCE_MS, ROOT, cluster, installed } from './cluster.mjs';

// The headless shell opens a page more than twice as fast as the whole browser.
const NAMES = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome'];
const FLAGS = [
  '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update',
  '--disable-sync', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
];

export function launchBrowser() {
  const paths = NAMES.flatMap((name) => process.env.PATH.split(':').map((directory) => `${directory}/${name}`));
  return installed('playwright-core').chromium.launch({ executablePath: paths.find(existsSync), args: FLAGS });
}

/** Keeps the server's headers for the document, because they hold the content security policy. */
async function serveFromTree(route, prefix) {
  const pathname = new URL(route.request().url()).pathname.slice(prefix.length);
  const path = `${ROOT}/src/cli/console/web${pathname}`;
  await route.fulfill(pathname === '/' ? { response: await route.fetch(), path: `${path}index.html` } : { path });
}

/**
 * Opens a view, such as `/topics?filter=a`, in a new browser profile. `user`, `flags` and `login` choose the console,
 * or `server` gives the `origin`, `prefix` and `token` of another, and the origin of its identity `provider`.
 * Other options, such as `viewport`, go to Playwright. The page gets `problems`, and `visit(path)`, which opens another
 * view and is much cheaper than a new page.
 */
export async function openPage(browser, path, { user, flags, login, server, ...options } = {}) {
  const { origin, token, provider, prefix = '' } = server ?? await cluster.console({ user, flags, login });
  const defaults = { viewport: { width: 1360, height: 860 }, reducedMotion: 'reduce', timezoneId: 'UTC' };
  const page = await browser.newPage({ ...defaults, ignoreHTTPSErrors: true, ...options });
  page.setDefaultTimeout(PATIENCE_MS);
  page.problems = [];
  page.on('pageerror', (error) => page.problems.push(error.stack));
  page.on('console', (message) => {
    // Chromium logs policy violations as errors, but also every request that the API refuses.
    const { url } = message.location();
    if (provider && url.startsWith(`${provider}/`)) return;
    if (message.type() === 'error' && !url.startsWith(`${origin}${prefix}/api/`)) page.problems.push(`${url}: ${message.text()}`);
  });
  page.on('request', (request) => [origin, provider].includes(new URL(request.url()).origin) || page.problems.push(`requested ${request.url()}`));
  const isFile = ({ origin: site, pathname }) => site !== provider && pathname !== prefix && !pathname.startsWith(`${prefix}/api/`);
  if (process.env.CONSOLE_ASSETS === 'tree') await page.route(isFile, (route) => serveFromTree(route, prefix));
  const store = (given) => location.origin === given.origin && (localStorage.token ??= given.token);
  if (token) await page.addInitScript(store, { origin, token });
  page.visit = (view) => page.goto(`${origin}${prefix}/#${view}`);
  await page.visit(path);
  return page;
}
