// Tokens, logins and the rules that keep other sites out.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { createServer as createTlsServer } from 'node:https';

import { logIn } from './actions.mjs';
import { BINARY, launch, printed } from './cluster.mjs';
import { MARKUP, PASSWORD, cluster, press, see, test } from './harness.mjs';

test('a wrong token shows no data, and the right one leaves the URL', async ({ open }) => {
  const { origin, token } = await cluster.console();
  const page = await open('token=wrong', { server: { origin } });
  await see(page, 'This console needs its access token');
  assert.equal(await page.getByRole('navigation').count(), 0);
  await page.evaluate((hash) => (location.hash = hash), `token=${token}`);
  await page.getByRole('navigation', { name: 'Main' }).waitFor();
  assert(!page.url().includes(token));
  assert.deepEqual(await page.context().cookies(), []);
});

test('a link neither starts nor replaces the session of a user', async ({ open }) => {
  const [admin, reader] = [await open('/', { login: true }), await open('/', { login: true })];
  await logIn(reader, 'reader');
  await see(reader.locator('aside'), 'reader');
  const { origin } = await cluster.console({ login: true });
  const links = [`#token=${await reader.evaluate(() => localStorage.token)}`, '#token=wrong', `?state=x&user=reader&password=${PASSWORD}`];
  const follow = async (page, url) => {
    await page.goto('about:blank');
    await page.goto(url);
  };
  for (const link of links) {
    await follow(admin, `${origin}/${link}`);
    await see(admin, 'Use your credentials');
  }
  await logIn(admin, 'admin');
  await see(admin.locator('aside'), 'admin');
  for (const link of links) {
    await follow(admin, `${origin}/${link}`);
    await see(admin.locator('aside'), 'admin');
  }

  const local = await cluster.console();
  const owner = await open(`token=${local.token}`, { server: { origin: local.origin } });
  await see(owner.locator('aside'), 'admin');
  await follow(owner, `${local.origin}/#token=wrong`);
  await see(owner.locator('aside'), 'admin');
});

test('two users log in, and each has only their own rights', async ({ open }) => {
  await Promise.all(['public-login', 'secret-login'].map((topic) => cluster.cli(['topic', 'create', topic])));
  await cluster.produce('secret-login', [{ value: 'classified' }]);
  const admin = await open('/topics?filter=-login', { login: true });
  await logIn(admin, MARKUP, 'wrong');
  await admin.getByRole('alert').waitFor();
  await logIn(admin, 'admin');
  await see(admin, 'secret-login');
  await admin.visit('/topics/secret-login/records');
  await see(admin, 'classified');

  const reader = await open('/topics?filter=-login', { login: true });
  await logIn(reader, 'reader');
  await see(reader, 'public-login');
  assert.equal(await reader.getByText('secret-login').count(), 0);
  await reader.visit('/topics/secret-login/records');
  await see(reader, 'Not authorized');
  assert.equal(await reader.getByText('classified').count(), 0);

  const token = await admin.evaluate(() => localStorage.token);
  await press(admin, 'Log out');
  await see(admin, 'Use your credentials');
  await reader.evaluate((ended) => (localStorage.token = ended), token);
  await reader.visit('/topics');
  await see(reader, 'Your session has ended');
});

test('a wrong Host or Origin is refused', async ({ open, after }) => {
  const { origin, token } = await cluster.console();
  const headers = { 'Content-Type': 'application/json', Authorization: `Bearer ${token}` };
  const status = async (more) => {
    const sent = request(`${origin}/api/session`, { method: 'POST', agent: false, headers: { ...headers, ...more } });
    const [response] = await once(sent.end('{}'), 'response');
    return response.resume().statusCode;
  };
  assert.equal(await status({ Origin: origin }), 200);
  assert.equal(await status({ Origin: 'http://other.invalid' }), 403);
  assert.equal(await status({ Origin: 'http://other.invalid', Host: 'other.invalid' }), 403);

  const site = createServer((_, response) => response.end('another site')).listen(0, '127.0.0.1');
  after(() => site.close());
  await once(site, 'listening');
  const page = await open('/topics');
  await page.getByRole('heading', { name: 'Topics' }).waitFor();
  await assert.rejects(page.evaluate(() => (document.body.innerHTML = '<b>')), /TrustedHTML/);
  await page.unrouteAll();
  await page.goto(`http://127.0.0.1:${site.address().port}`);
  assert.equal(await page.evaluate(() => localStorage.token), undefined);
  const call = ([url, headers]) => fetch(url, { method: 'POST', headers, body: '{}' });
  await assert.rejects(page.evaluate(call, [`${origin}/api/session`, headers]), /Failed to fetch/);
  await page.close();
  // The harness must have noticed both the violation and the other origin.
  assert.match(page.problems.splice(0).join(), /TrustedHTML.*requested http/s);
});

test('the console works under a path, whether the proxy keeps or strips it', async ({ open, after }) => {
  const prefix = '/Tools/ringlog';
  await cluster.console({ login: true });
  const [cert, key] = ['pem', 'key'].map((kind) => readFileSync(`${cluster.directory}/tls/node-1/server.${kind}`));
  let strips = false;
  const proxy = createTlsServer({ cert, key }, (asked, response) => {
    const { url, method, headers } = asked;
    if (!url.startsWith(prefix)) return response.writeHead(404).end();
    const relay = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers));
    const sent = request(`http://${address}${url.slice(strips ? prefix.length : 0)}`, { method, headers }, relay);
    return asked.pipe(sent.on('error', () => response.destroy()));
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');
  const origin = `https://127.0.0.1:${proxy.address().port}`;
  const child = launch([BINARY, 'console', '-b', cluster.bootstrap, '--login', '--listen', '127.0.0.1:0', '--url', origin + prefix, '--behind-proxy', '--json']);
  after(() => Promise.all([child.stop(), proxy.close()]));
  const { address, url } = JSON.parse((await printed(child, /^\{.*\}/s))[0]);
  assert.equal(url, `${origin}${prefix}/`);

  // A probe has no token, and names the pod as the host.
  for (const [path, status] of [['/health', 200], [`${prefix}/health`, 200], [`${prefix}/`, 403]]) {
    const [response] = await once(request(`http://${address}${path}`, { headers: { Host: 'pod.invalid' } }).end(), 'response');
    assert.equal(response.resume().statusCode, status, path);
  }
  const page = await open('/', { server: { origin, prefix } });
  await page.goto(`${origin}${prefix}#/groups?filter=none${encodeURIComponent(MARKUP)}`);
  await logIn(page, 'admin');
  await see(page, `Nothing contains “none${MARKUP}”`);
  assert.deepEqual(await page.evaluate(() => Object.keys(localStorage)), [`token${prefix}`]);
  strips = true;
  await press(page, 'Log out');
  await see(page, 'Use your credentials');
  assert.equal(page.url(), url);
});
