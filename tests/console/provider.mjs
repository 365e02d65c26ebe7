// What the tests of single sign-on share: a broker that trusts an identity provider, its console, and a mock provider.

import assert from 'node:assert/strict';
import { createHash, generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';

import { BINARY, PASSWORD, cluster, launch, printed } from './cluster.mjs';

export const SSO = 'Log in with single sign-on';
export const CLIENT_SECRET = 'se+cr%et';
export const PLAINTEXT = '-Xsecurity.protocol=SASL_PLAINTEXT';

export function secretFile() {
  const file = `${cluster.directory}/client-secret`;
  writeFileSync(file, `${CLIENT_SECRET}\n`);
  return file;
}

/** Starts a broker that accepts the issuer's tokens for the audience `ringlog`. Its `cli` runs a command as `admin`. */
export async function startBroker(issuer, { settings = [], flags = [], env, keys = `${issuer}/keys` } = {}) {
  const all = [
    'sasl.enabled.mechanisms=PLAIN,OAUTHBEARER', 'ringlog.sasl.allow.plaintext=true', 'ringlog.acl.mode=enforce',
    'super.users=User:admin', `sasl.oauthbearer.jwks.endpoint.url=${keys}`, `sasl.oauthbearer.expected.issuer=${issuer}`,
    'sasl.oauthbearer.expected.audience=ringlog', 'sasl.oauthbearer.clock.skew.seconds=0', ...settings,
  ];
  const broker = launch([
    BINARY, 'start', '--data-dir', mkdtempSync(`${cluster.directory}/sso-`), '--ephemeral', '--shards', 1, '--http', 'off',
    '--listen', 'SASL_PLAINTEXT://127.0.0.1:0', '--bootstrap-user-file', `${cluster.directory}/users`,
    ...flags, ...all.map((setting) => `--set=${setting}`),
  ], env);
  [, broker.address] = await printed(broker, /^ringlog ready.*?(127\.0\.0\.1:\d+)\s/m);
  const admin = ['-b', broker.address, PLAINTEXT, '--sasl-mechanism=PLAIN', '--sasl-user=admin'];
  broker.cli = async (command, input = '') => {
    const child = launch([BINARY, ...command.split(' '), ...admin], { RINGLOG_SASL_PASSWORD: PASSWORD });
    child.stdin.end(input);
    assert.equal((await child.closed)[0], 0, child.err);
    return child.out;
  };
  return broker;
}

export const launchConsole = (broker, flags, port = 0) =>
  launch([BINARY, 'console', '-b', broker.address, PLAINTEXT, '--login', '--listen', `127.0.0.1:${port}`, ...flags]);

/** Waits for a console, and returns it as `open` needs it. */
export async function consoleOf(child, issuer) {
  const [, origin] = await printed(child, /ringlog console: (http:\/\/[^/\s]+)\//);
  return { origin, provider: new URL(issuer).origin, process: child };
}

const PROXY_ADDRESS = '127.0.0.2';
const newKeys = () => generateKeyPairSync('ec', { namedCurve: 'P-256' });
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');

/**
 * Logs `alice` in without a form. It checks PKCE, the redirect URL and the secret of the client `confidential`, and each
 * code and refresh token works once. Like Keycloak, it lists the scope `groups` even if it refuses it to the client.
 */
export class MockProvider {
  /** Changes to the next responses: `id` and `access` claims, the `redirect` query, `signer`, and the token `status`. */
  faults = {};
  lifetime = 300;
  /** Alice's groups, which a token has only with the scope `groups`. Without them, that scope is refused. */
  groups;
  /** Like Auth0, it needs `audience`. Like Entra ID, it needs `scope` for a refresh, and sends `expires_in` as a string. */
  isDemanding = false;
  /** Every token that it has issued. */
  issued = [];
  renewals = 0;
  reuses = 0;
  /** The paths that were requested without the proxy. */
  direct = new Set();
  #keys = newKeys();
  #codes = new Map();
  #refreshTokens = new Map();

  /** With `files`, the path of a `.pem` and a `.key`, it serves HTTPS. */
  async start(files) {
    const tls = files && { cert: readFileSync(`${files}.pem`), key: readFileSync(`${files}.key`) };
    const server = (tls ? createTlsServer(tls) : createServer()).on('request', async (request, response) => {
      if (request.socket.remoteAddress !== PROXY_ADDRESS) this.direct.add(request.url.split('?')[0]);
      const [status, body, headers] = this.#respond(new URL(request.url, this.issuer), request.headers, await text(request));
      // Slow enough for concurrent requests to overlap a renewal.
      setTimeout(() => response.writeHead(status, { 'Content-Type': 'application/json', ...headers }).end(JSON.stringify(body)), 50);
    });
    await once(server.listen(0, '127.0.0.1').unref(), 'listening');
    this.issuer = `${tls ? 'https' : 'http'}://127.0.0.1:${server.address().port}`;
    return this;
  }

  /** Returns the URL of a proxy whose tunnels all lead to this provider. */
  async startProxy() {
    const proxy = createServer().on('connect', (_, client) => {
      const tunnel = connect({ host: '127.0.0.1', port: new URL(this.issuer).port, localAddress: PROXY_ADDRESS });
      client.write('HTTP/1.1 200 OK\r\n\r\n');
      for (const [from, to] of [[client, tunnel], [tunnel, client]]) from.on('error', () => to.destroy()).pipe(to);
    });
    await once(proxy.listen(0, '127.0.0.1').unref(), 'listening');
    return `http://127.0.0.1:${proxy.address().port}`;
  }

  /** Signs with a new key at once, as Dex does. */
  rotateKey() {
    this.#keys = newKeys();
  }

  static otherKey = () => newKeys().privateKey;

  #respond({ pathname, searchParams }, headers, body) {
    const { issuer } = this;
    if (pathname === '/keys') return [200, { keys: [this.#keys.publicKey.export({ format: 'jwk' })] }];
    if (pathname === '/authorize') return this.#authorize(Object.fromEntries(searchParams));
    if (pathname === '/token') return this.#token(Object.fromEntries(new URLSearchParams(body)), headers.authorization);
    const endpoints = { authorization_endpoint: `${issuer}/authorize`, token_endpoint: `${issuer}/token`, jwks_uri: `${issuer}/keys` };
    return [200, { issuer, ...endpoints, scopes_supported: ['openid', 'profile', 'groups'] }];
  }

  #authorize(query) {
    const code = randomUUID();
    this.#codes.set(code, query);
    const result = query.scope.includes('groups') && !this.groups ? { error: 'invalid_scope' } : { code };
    const response = new URLSearchParams({ ...result, state: query.state, iss: this.issuer, ...this.faults.redirect });
    return [302, {}, { Location: `${query.redirect_uri}?${response}` }];
  }

  #token(form, authorization) {
    if (this.faults.status) return [this.faults.status, { error: 'invalid_grant', error_description: `${form.refresh_token} is revoked` }];
    const client = form.client_id ?? 'confidential';
    const basic = `Basic ${btoa(`confidential:${encodeURIComponent(CLIENT_SECRET)}`)}`;
    if (client === 'confidential' && authorization !== basic) return [401, { error: 'invalid_client' }];
    if (form.grant_type === 'refresh_token') {
      if (this.isDemanding && !form.scope) return [400, { error: 'invalid_request' }];
      // Otherwise it never grants `profile`, and a refresh must not ask for more than was granted.
      if (!this.isDemanding && form.scope?.includes('profile')) return [400, { error: 'invalid_scope' }];
      const login = this.#refreshTokens.get(form.refresh_token);
      const isFresh = this.#refreshTokens.delete(form.refresh_token);
      this[isFresh ? 'renewals' : 'reuses']++;
      return isFresh ? [200, this.#issue({ ...login, ...form })] : [400, { error: 'invalid_grant' }];
    }
    const login = this.#codes.get(form.code);
    const challenge = createHash('sha256').update(form.code_verifier ?? '').digest('base64url');
    const isValid = this.#codes.delete(form.code) && login.code_challenge === challenge && login.redirect_uri === form.redirect_uri;
    if (!isValid) return [400, { error: 'invalid_grant' }];
    return [200, { ...this.#issue(login), id_token: this.#sign({ aud: client, nonce: login.nonce, ...this.faults.id }, this.faults.signer) }];
  }

  #issue({ scope, audience }) {
    const refresh = randomUUID();
    this.#refreshTokens.set(refresh, { scope, audience });
    this.issued.push(refresh);
    const groups = scope.includes('groups') ? this.groups : undefined;
    const access = this.isDemanding && !audience ? 'opaque' : this.#sign({ aud: audience ?? 'ringlog', groups, ...this.faults.access });
    const lifetime = this.isDemanding ? String(this.lifetime) : this.lifetime;
    return { token_type: 'Bearer', access_token: access, refresh_token: refresh, expires_in: lifetime };
  }

  #sign(claims, key = this.#keys.privateKey) {
    const exp = Math.ceil(Date.now() / 1000) + this.lifetime;
    const signed = `${encoded({ alg: 'ES256' })}.${encoded({ iss: this.issuer, sub: 'alice', exp, ...claims })}`;
    const token = `${signed}.${sign('sha256', Buffer.from(signed), { key, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`;
    this.issued.push(token);
    return token;
  }
}
