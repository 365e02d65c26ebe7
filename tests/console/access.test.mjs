// Tokens, logins and the rules that keep other sites out.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';

import { MARKUP, PASSWORD, cluster, press, see, test } from './harness.mjs';

async function logIn(page, user, password = PASSWORD) {
  await page.getByLabel('User', { exact: true }).fill(user);
  await page.getByLabel('Password', { exact: true }).fill(password);
  await page.keyboard.press('Enter');
}

test('a wrong token shows no data, and the right one leaves the URL', async ({ open }) => {
  const { token } = await cluster.console();
  const page = await open('token=wrong');
  await see(page, 'This console needs its access token');
  assert.equal(await page.getByRole('navigation').count(), 0);
  await page.evaluate((hash) => (location.hash = hash), `token=${token}`);
  await page.getByRole('navigation', { name: 'Main' }).waitFor();
  assert(!page.url().includes(token));
  assert.deepEqual(await page.context().cookies(), []);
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
