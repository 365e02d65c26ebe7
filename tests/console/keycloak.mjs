// Single sign-on and a client's login with a real Keycloak. `tests/console/run --keycloak` runs it.

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';

import { BINARY, CACHE, PASSWORD, PATIENCE_MS, cluster, launch, reservePorts } from './cluster.mjs';
import { eventually, press, runTests, see, test } from './harness.mjs';
import { CLIENT_SECRET, PLAINTEXT, SSO, consoleOf, secretFile, startBroker } from './provider.mjs';

const mapper = (protocolMapper, config) =>
  ({ name: protocolMapper, protocol: 'openid-connect', protocolMapper, config: { 'access.token.claim': 'true', ...config } });
const protocolMappers = [
  mapper('oidc-audience-mapper', { 'included.custom.audience': 'ringlog' }),
  mapper('oidc-group-membership-mapper', { 'claim.name': 'groups', 'full.path': 'false' }),
];

/** Alice and the client `loader` are in the group `eng`. Each refresh token works once. */
const realm = (home) => ({
  realm: 'company', enabled: true, accessTokenLifespan: 8, revokeRefreshToken: true, groups: [{ name: 'eng' }],
  clients: [
    { clientId: 'console', secret: CLIENT_SECRET, redirectUris: [home], attributes: { 'pkce.code.challenge.method': 'S256' }, protocolMappers },
    { clientId: 'loader', secret: 'loader-secret', serviceAccountsEnabled: true, protocolMappers },
  ],
  users: [
    {
      username: 'alice', enabled: true, email: 'alice@example.com', firstName: 'Alice', lastName: 'Doe', groups: ['eng'],
      credentials: [{ type: 'password', value: PASSWORD }],
    },
    { username: 'service-account-loader', enabled: true, serviceAccountClientId: 'loader', groups: ['eng'] },
  ],
});

/** Returns the issuer's URL. Keycloak writes into its own directory, so it runs from a copy. */
async function startKeycloak(port, home, after) {
  const directory = `${cluster.directory}/keycloak`;
  cpSync(`${CACHE}/keycloak`, directory, { recursive: true });
  mkdirSync(`${directory}/data/import`, { recursive: true });
  writeFileSync(`${directory}/data/import/company-realm.json`, JSON.stringify(realm(home)));
  // kc.sh runs Java in the background, where it would outlive the script.
  writeFileSync(`${directory}/java`, '#!/bin/sh\nexec setpriv --pdeathsig KILL java "$@"\n', { mode: 0o755 });
  const child = launch(
    [`${directory}/bin/kc.sh`, 'start', '--optimized', '--import-realm', '--cache=local', '--http-enabled=true', '--http-host=127.0.0.1',
      `--http-port=${port}`, `--hostname=http://127.0.0.1:${port}`],
    { JAVA: `${directory}/java`, DBUS_SYSTEM_BUS_ADDRESS: `unix:path=${directory}/no-bus`, JAVA_OPTS_APPEND: '-XX:TieredStopAtLevel=1' });
  after(() => child.stop());
  const issuer = `http://127.0.0.1:${port}/realms/company`;
  const isReady = () => fetch(`${issuer}/.well-known/openid-configuration`).then(({ ok }) => ok, () => false);
  await eventually(async () => child.exitCode !== null || isReady(), 'Keycloak starts', 4 * PATIENCE_MS);
  assert.equal(child.exitCode, null, child.out + child.err);
  return issuer;
}

test('Keycloak logs a client into the broker, and a browser into the console', async ({ open, after }) => {
  const port = await reservePorts(2);
  const address = `127.0.0.1:${port + 1}`;
  const issuer = await startKeycloak(port, `http://${address}/`, after);
  const broker = await startBroker(issuer, {
    settings: ['sasl.oauthbearer.sub.claim.name=preferred_username', 'ringlog.oauth.groups.claim.name=groups'],
    flags: [`--console=${address}`],
    keys: `${issuer}/protocol/openid-connect/certs`,
    env: {
      RINGLOG_OIDC_ISSUER: issuer, RINGLOG_OIDC_CLIENT_ID: 'console', RINGLOG_OIDC_CLIENT_SECRET_FILE: secretFile(),
      RINGLOG_OIDC_SUB_CLAIM: 'preferred_username',
    },
  });
  for (const topic of ['eng-orders', 'hr-salaries']) await broker.cli(`topic create ${topic}`);
  await broker.cli('role create eng Group:eng');
  await broker.cli('acl add --principal Group:eng --producer --topic eng- --prefixed');
  await broker.cli('acl add --principal Role:eng --consumer --topic eng- --group eng- --prefixed');

  const properties = ['token.endpoint.url', 'client.id', 'client.secret'].map((name, index) =>
    `-Xsasl.oauthbearer.${name}=${[`${issuer}/protocol/openid-connect/token`, 'loader', 'loader-secret'][index]}`);
  const produce = async (topic, value) => {
    const child = launch([BINARY, 'produce', topic, '-b', broker.address, PLAINTEXT, '--sasl-mechanism=OAUTHBEARER', ...properties]);
    child.stdin.end(`${value}\n`);
    return (await child.closed)[0] ? child.err : '';
  };
  assert.equal(await produce('eng-orders', 'first order'), '');
  assert.match(await produce('hr-salaries', 'raise'), /AUTHORIZATION_FAILED/);

  const page = await open('/topics', { server: await consoleOf(broker, issuer) });
  await press(page, SSO);
  await page.locator('#username').fill('alice');
  await page.locator('#password').fill(PASSWORD);
  await page.locator('#kc-login').click();
  await see(page.locator('aside'), 'alice');
  const loggedIn = Date.now();
  await see(page, 'eng-orders');
  assert.equal(await page.getByText('hr-salaries').count(), 0);
  await page.visit('/topics/eng-orders/records');
  await see(page, 'first order');
  await press(page, 'Live tail');
  await eventually(() => Date.now() > loggedIn + 1000 * (realm().accessTokenLifespan + 1), 'the first token expires');
  assert.equal(await produce('eng-orders', 'second order'), '');
  await see(page, 'second order');

  // Logging out at Keycloak invalidates the refresh token.
  await page.goto(`${issuer}/protocol/openid-connect/logout`);
  await page.locator('#kc-logout').click();
  await see(page, 'You are logged out');
  await page.visit('/topics');
  await see(page, SSO);
  assert.match(broker.err, /session ended.*invalid_grant/);
});

await runTests(/./);
