// Single sign-on against a mock provider. keycloak.mjs has a real one.

import assert from 'node:assert/strict';

import { logIn } from './actions.mjs';
import { printed, reservePorts } from './cluster.mjs';
import { MARKUP, cluster, eventually, press, see, test } from './harness.mjs';
import { MockProvider, SSO, consoleOf, launchConsole, secretFile, startBroker } from './provider.mjs';

let started;

/** `ringlog start --console --registry`, with a confidential client. Alice may read what starts with `shared`. */
async function start() {
  const provider = await new MockProvider().start();
  const env = {
    RINGLOG_OIDC_ISSUER: provider.issuer, RINGLOG_OIDC_CLIENT_ID: 'confidential', RINGLOG_OIDC_CLIENT_SECRET_FILE: secretFile(),
    RINGLOG_OIDC_SCOPES: 'profile', RINGLOG_OIDC_SUB_CLAIM: 'sub',
  };
  const broker = await startBroker(provider.issuer, { flags: ['--console=127.0.0.1:0', '--registry=127.0.0.1:0'], env });
  await Promise.all([
    'topic create shared-orders', 'topic create private-orders', 'acl add --user alice --consumer --topic shared --group shared --prefixed',
  ].map((command) => broker.cli(command)));
  return { provider, broker, server: await consoleOf(broker, provider.issuer) };
}

async function setUp() {
  const all = await (started ??= start());
  Object.assign(all.provider, { faults: {}, lifetime: 300, renewals: 0, groups: [] });
  return all;
}

async function call({ origin }, route, parameters = {}, token = '') {
  const headers = { Origin: origin, 'Content-Type': 'application/json', Authorization: `Bearer ${token}` };
  const response = await fetch(`${origin}/api/${route}`, { method: 'POST', headers, body: JSON.stringify(parameters) });
  return { ...await response.json(), status: response.status };
}

/** Starts a login, and returns the provider's redirect and the parameters that finish it. */
async function authorize(server, parameters) {
  const { url, key } = await call(server, 'login/sso', parameters);
  const redirect = new URL((await fetch(url, { redirect: 'manual' })).headers.get('Location'));
  return { redirect, finish: { ...Object.fromEntries(redirect.searchParams), key } };
}

const logInDirectly = async (server) => call(server, 'login', (await authorize(server)).finish);

test('single sign-on returns to the page with the rights of the user, and reveals no token', async ({ open }) => {
  const { provider, broker, server } = await setUp();
  const page = await open('/topics?filter=orders', { server });
  const bodies = [];
  page.on('response', (response) => bodies.push(response.text().catch(() => '')));
  await press(page, SSO);
  await see(page, 'shared-orders');
  await see(page.locator('aside'), 'alice');
  assert.equal(await page.getByText('private-orders').count(), 0);
  assert.equal(page.url(), `${server.origin}/#/topics?filter=orders`);
  assert.deepEqual(await page.context().cookies(), []);
  const seen = [...await Promise.all(bodies), await page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), broker.err].join();
  assert.deepEqual(provider.issued.filter((token) => seen.includes(token)), []);
  assert.doesNotMatch(broker.err, /RINGLOG_OIDC/);
  await press(page, 'Log out');
  await logIn(page, 'admin');
  await see(page.locator('aside'), 'admin');
});

test('single sign-on needs its own state, once, in the browser that started it', async ({ open }) => {
  const { server } = await setUp();
  const [{ redirect, finish }, other] = [await authorize(server), await authorize(server)];
  const page = await open('/', { server });
  await page.goto(redirect.href);
  await see(page, 'did not start in this browser tab');
  for (const wrong of [{ state: other.finish.state }, { key: other.finish.key }, { state: '', key: '' }]) {
    assert.match((await call(server, 'login', { ...finish, ...wrong })).error, /did not start in this browser tab/);
  }
  assert.equal((await call(server, 'login', finish)).status, 200);
  assert.match((await call(server, 'login', finish)).error, /has expired/);
  // The code of another login fails PKCE.
  assert.match((await call(server, 'login', { ...other.finish, code: (await authorize(server)).finish.code })).error, /invalid_grant/);

  // An address has at most 100 unfinished logins.
  const oldest = await authorize(server);
  for (let count = 0; count < 100; count++) await call(server, 'login/sso');
  assert.match((await call(server, 'login', oldest.finish)).error, /has expired/);
});

test('single sign-on refuses a wrong token, and names the cause', async ({ open }) => {
  const { provider, broker, server } = await setUp();
  for (const [faults, message] of [
    [{ id: { nonce: 'other' } }, /ID token's nonce/],
    [{ id: { iss: 'https://other.invalid' } }, /ID token's issuer/],
    [{ id: { aud: 'other' } }, /ID token's audience/],
    [{ id: { aud: ['confidential', 'other'], azp: 'other' } }, /azp/],
    [{ id: { exp: 1 } }, /ID token has expired/],
    [{ signer: MockProvider.otherKey() }, /has signed the ID token/],
    [{ redirect: { iss: 'https://other.invalid' } }, /response's issuer/],
    [{ access: { sub: null } }, /no sub claim; check --oidc-sub-claim/],
    [{ access: { aud: 'account' } }, /audience \(`account`\) must match sasl.oauthbearer.expected.audience/],
    [{ access: { aud: undefined, client_id: 'app' } }, /audience \(`app`\) must match/],
  ]) {
    provider.faults = faults;
    const { status, error } = await logInDirectly(server);
    assert.match(`${status} ${error}`, new RegExp(`^401 .*${message.source}`));
  }
  provider.faults = { redirect: { error: 'access_denied', error_description: MARKUP } };
  const page = await open('/', { server });
  await press(page, SSO);
  await see(page, `access_denied: ${MARKUP}`);
  assert.deepEqual(provider.issued.filter((token) => broker.err.includes(token)), []);
});

test('single sign-on of a public client under a path returns only to --url', async ({ open, after }) => {
  const { provider, broker } = await setUp();
  await cluster.console({ login: true });
  const [port, prefix, files] = [await reservePorts(1), '/tools/ringlog', `${cluster.directory}/tls/node-1/server`];
  const origin = `https://127.0.0.1:${port}`;
  const flags = ['--oidc-issuer', provider.issuer, '--oidc-client-id=public', '--url', origin + prefix];
  const child = launchConsole(broker, [...flags, '--cert', `${files}.pem`, '--key', `${files}.key`], port);
  const proxied = launchConsole(broker, [...flags, '--behind-proxy', '--json']);
  after(() => Promise.all([child.stop(), proxied.stop()]));
  await printed(child, /ringlog console: /);
  const foreign = 'https://other.invalid/';
  provider.faults = { redirect: { redirect_uri: foreign, next: foreign, hash: foreign } };
  const page = await open('//other.invalid/', { server: { origin, prefix, provider: provider.issuer } });
  await press(page, SSO);
  await see(page, 'There is no such page');
  assert.equal(page.url(), `${origin}${prefix}/#//other.invalid/`);

  // The Host of these requests is not that of --url.
  const direct = { origin: `http://${JSON.parse((await printed(proxied, /^\{.*\}/s))[0]).address}` };
  const { redirect } = await authorize(direct, { redirect_uri: foreign, url: foreign });
  assert.equal(redirect.origin + redirect.pathname, `${origin}${prefix}/`);
  const other = await open('/', { server: direct });
  await press(other, SSO);
  await see(other, `works only at ${origin}${prefix}/`);
});

test('single sign-on renews the token, survives an outage, and ends when renewal is refused', async ({ open }) => {
  const { provider, broker, server } = await setUp();
  // The login succeeds at its second attempt, without the scope `groups`.
  Object.assign(provider, { lifetime: 2, groups: undefined });
  const page = await open('/topics/shared-orders/records', { server });
  await press(page, SSO);
  await press(page, 'Live tail');
  await see(page, 'Waiting for records');
  const token = await page.evaluate(() => localStorage.token);
  const subjects = () => call(server, 'schemas/list', {}, token);
  await eventually(async () => (await subjects()).status === 200);
  const { renewals } = provider;
  // After four renewals, the token of every connection that is open now has expired.
  while (provider.renewals < renewals + 4) {
    const responses = await Promise.all([1, 2, 3, 4].map(() => call(server, 'topics/partitions', { topic: 'shared-orders' }, token)));
    assert.deepEqual(responses.map(({ error }) => error).filter(Boolean), []);
  }
  await broker.cli('produce shared-orders', 'after renewal\n');
  await see(page, 'after renewal');
  assert.equal((await subjects()).error, undefined);

  provider.faults = { status: 503 };
  await eventually(async () => assert.match((await subjects()).error ?? '', /has expired.*503/));
  provider.faults = {};
  await eventually(async () => (await subjects()).status === 200);
  await broker.cli('produce shared-orders', 'after the outage\n');
  await see(page, 'after the outage');

  provider.faults = { status: 400 };
  await see(page, 'Your session has ended');
  assert.equal((await call(server, 'session', {}, token)).status, 401);
  await printed(broker, /session ended.*is revoked/);
  assert.equal(provider.reuses, 0);
  assert.deepEqual(provider.issued.filter((issued) => broker.err.includes(issued)), []);
});

test('single sign-on on HTTPS through a proxy gets a large token with groups, and lasts through renewals and a new key', async ({ open, after }) => {
  await cluster.console({ login: true });
  const ca = `${cluster.directory}/tls/node-1/ca.pem`;
  const provider = await new MockProvider().start(`${cluster.directory}/tls/node-1/server`);
  Object.assign(provider, { isDemanding: true, lifetime: 2, groups: ['eng', 'x'.repeat(90_000)] });
  const broker = await startBroker(provider.issuer, {
    settings: [`ringlog.oauth.jwks.ca.file=${ca}`, 'ringlog.oauth.groups.claim.name=groups'],
    flags: ['--console=127.0.0.1:0', '--registry=127.0.0.1:0'],
    env: {
      RINGLOG_OIDC_ISSUER: provider.issuer, RINGLOG_OIDC_CLIENT_ID: 'public', RINGLOG_OIDC_CA: ca, RINGLOG_OIDC_AUDIENCE: 'ringlog',
      HTTPS_PROXY: await provider.startProxy(),
    },
  });
  after(() => broker.stop());
  await Promise.all(['topic create eng-orders', 'acl add --principal Group:eng --operation read --topic eng-orders'].map((line) => broker.cli(line)));
  const server = await consoleOf(broker, provider.issuer);
  const page = await open('/topics', { server });
  await press(page, SSO);
  await see(page, 'eng-orders');
  const token = await page.evaluate(() => localStorage.token);
  const partitions = () => call(server, 'topics/partitions', { topic: 'eng-orders' }, token);
  await eventually(async () => assert.equal((await call(server, 'schemas/list', {}, token)).error, undefined));
  provider.rotateKey();
  // After four renewals, every connection has logged in with a token of the new key.
  const { renewals } = provider;
  await eventually(async () => (await partitions()).status === 200 && provider.renewals >= renewals + 4);

  // A broker's refusal does not end the session, whatever its reason.
  provider.faults = { access: { aud: 'other' } };
  await eventually(async () => assert.match((await partitions()).error ?? '', /token was refused/));
  provider.faults = {};
  await eventually(async () => (await partitions()).status === 200);
  assert.deepEqual([...provider.direct], ['/authorize']);

  await broker.cli('acl add --principal Group:guests --deny --operation all --topic eng-orders');
  provider.faults = { access: { groups: undefined } };
  await eventually(async () => assert.match((await partitions()).error ?? '', /does not state its groups/));
});

test('a console with wrong single sign-on options names the fix, and limits failed logins', async ({ after }) => {
  const { provider, broker } = await setUp();
  for (const [target, issuer, message] of [
    [broker, `${provider.issuer}/other`, /names the issuer .* --oidc-issuer must be the same URL/],
    [broker, 'ftp://127.0.0.1', /--oidc-issuer must be an https or loopback URL/],
    [{ address: cluster.bootstrap }, provider.issuer, /needs OAUTHBEARER/],
  ]) {
    const child = launchConsole(target, ['--oidc-issuer', issuer, '--oidc-client-id=public']);
    assert.equal((await child.closed)[0], 1);
    assert.match(child.err, message);
  }
  const child = launchConsole(broker, ['--oidc-issuer', provider.issuer, '--oidc-client-id=confidential']);
  after(() => child.stop());
  const server = await consoleOf(child, provider.issuer);
  for (let count = 0; count < 10; count++) assert.match((await logInDirectly(server)).error, /invalid_client.*--oidc-client-secret-file/);
  assert.equal((await logInDirectly(server)).status, 429);
});
