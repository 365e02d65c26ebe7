// Three brokers with SASL and enforced ACLs, and their consoles.
//
// `admin` is a super user. `reader` may read the topics and groups whose names start with `public`. `nobody` has no ACLs.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { homedir, tmpdir } from 'node:os';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

export const ROOT = resolve(import.meta.dirname, '../..');
export const PASSWORD = 'open sesame';
export const PATIENCE_MS = 10_000 * Number(process.env.RINGLOG_TEST_PATIENCE ?? 3);
export const BINARY = resolve(process.env.RINGLOG_BIN ?? `${ROOT}/target/release/ringlog`);
export const CACHE = process.env.RINGLOG_TEST_CACHE ?? `${process.env.XDG_CACHE_HOME ?? `${homedir()}/.cache`}/ringlog-tests`;
export const BROKER_SETTINGS = readFileSync(`${ROOT}/tests/clients/broker-settings`, 'utf8').trim().split('\n');
const IDS = [1, 2, 3];
/** A broker that a test may start, and must remove again. */
export const SPARE = 4;

/** Loads a package that tests/setup installed. */
export const installed = createRequire(resolve(CACHE, 'browser/package.json'));

/** Repeats `check` until it neither throws nor returns false or null, and returns its result. */
export async function eventually(check, what = String(check), patienceMs = PATIENCE_MS) {
  const deadline = Date.now() + patienceMs;
  for (;;) {
    try {
      const result = await check();
      assert(result !== false && result !== null, `timed out: ${what}`);
      return result;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(50);
  }
}

const children = new Set();

/** Starts a process that cannot outlive this one. Its output collects in `out` and `err`. */
export function launch(command, env = {}) {
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', ...command.map(String)], { env: { PATH: process.env.PATH, ...env } });
  children.add(Object.assign(child, { out: '', err: '', closed: once(child, 'close') }));
  child.stdout.setEncoding('utf8').on('data', (text) => (child.out += text));
  child.stderr.setEncoding('utf8').on('data', (text) => (child.err += text));
  // A command that fails early closes its input. Its exit code reports the failure.
  child.stdin.on('error', () => {});
  child.stop = (signal = 'SIGKILL') => {
    child.kill(signal);
    return child.closed;
  };
  return child;
}

/** Waits until a process prints the pattern, and returns the match. */
export async function printed(child, pattern) {
  const find = () => pattern.exec(child.out) ?? pattern.exec(child.err);
  await eventually(() => assert(find() || child.exitCode !== null, `no ${pattern} in: ${child.err}`));
  return find() ?? assert.fail(`${child.spawnargs.join(' ')}: ${child.err}`);
}

/** Reserves consecutive loopback ports, and returns the first. */
export async function reservePorts(count) {
  const holder = launch(['python3', `${ROOT}/tests/clients/ports.py`, ...Array(count).keys()]);
  return Number((await printed(holder, /^\d+\n/))[0]);
}

class Cluster {
  /** Processes by broker id. */
  brokers = {};
  #consoles = new Map();
  #basePort;

  async start() {
    this.directory = mkdtempSync(`${tmpdir()}/ringlog-console-`);
    process.on('exit', () => {
      for (const child of children) child.kill('SIGKILL');
      rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
    });
    this.#basePort = await reservePorts(2 * SPARE);
    this.bootstrap = IDS.map((id) => this.address(id)).join();
    writeFileSync(`${this.directory}/users`, ['admin', 'reader', 'nobody'].map((user) => `${user}=${PASSWORD}\n`).join(''));
    await Promise.all(IDS.map((id) => this.startBroker(id)));
    const acl = ['acl', 'add', '--user', 'reader', '--consumer', '--topic', 'public', '--group', 'public', '--prefixed'];
    await eventually(() => this.cli(acl));
  }

  address(id) {
    return `127.0.0.1:${this.#basePort + id - 1}`;
  }

  /** Starts a broker, or restarts it after `brokers[id].stop()`. */
  async startBroker(id) {
    const peer = (node) => this.address(node + SPARE);
    const settings = [
      ...BROKER_SETTINGS,
      'default.replication.factor=3',
      'offsets.topic.num.partitions=6',
      'transaction.state.log.num.partitions=3',
      'sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512',
      'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
      'super.users=User:admin',
      // Automatic moves, or a nearly full disk on the host, would disturb the tests of moves.
      'ringlog.balance.mode=off',
      'ringlog.balance.disk.max.percent=100',
      'remote.log.storage.system.enable=true', `ringlog.remote.url=file://${this.directory}/store`, 'ringlog.remote.upload.interval.ms=100',
    ];
    this.brokers[id] = launch([
      BINARY, 'start', '--node-id', id, '--data-dir', `${this.directory}/${id}`, '--ephemeral', '--shards', 1, '--http', 'off',
      '--listen', `SASL_PLAINTEXT://${this.address(id)}`, '--bootstrap-user-file', `${this.directory}/users`,
      '--peer-listen', peer(id), ...id === SPARE ? ['--join', peer(1)] : ['--voters', IDS.map((node) => `${node}@${peer(node)}`).join()],
      ...settings.map((setting) => `--set=${setting}`),
    ]);
    await printed(this.brokers[id], /^ringlog ready/m);
  }

  /** Starts a client command. The process has `out`, `err` and `stop(signal)`. */
  spawn(args, { user = 'admin' } = {}) {
    return launch([BINARY, ...args, '--sasl-user', user], { RINGLOG_BOOTSTRAP: this.bootstrap, RINGLOG_SASL_PASSWORD: PASSWORD });
  }

  /** Runs a client command, which must succeed, and returns its output. */
  async cli(args, { input = '', user } = {}) {
    const child = this.spawn(args, { user });
    child.stdin.end(input);
    const [code] = await child.closed;
    assert.equal(code, 0, `ringlog ${args.join(' ')}: ${child.err}`);
    return child.out;
  }

  /** Runs a client command with `--json`, and returns its document. */
  async json(args, options) {
    return JSON.parse(await this.cli([...args, '--json'], options));
  }

  /** Writes records in the format of `produce --format json`. */
  produce(topic, records) {
    return this.cli(['produce', topic, '--format', 'json'], { input: records.map((record) => `${JSON.stringify(record)}\n`).join('') });
  }

  /** A kafkajs client of the admin. The caller disconnects what it connects. */
  kafka(clientId = 'tests') {
    const { Kafka, logLevel } = installed('kafkajs');
    const sasl = { mechanism: 'scram-sha-256', username: 'admin', password: PASSWORD };
    return new Kafka({ clientId, brokers: this.bootstrap.split(','), sasl, logLevel: logLevel.NOTHING });
  }

  /** The `origin`, `token` and `process` of a console, which is started on first use. */
  console({ user = 'admin', flags = [], login = false } = {}) {
    const key = JSON.stringify([user, flags, login]);
    if (!this.#consoles.has(key)) this.#consoles.set(key, login ? this.#loginConsole() : this.#tokenConsole(user, flags));
    return this.#consoles.get(key);
  }

  async #tokenConsole(user, flags) {
    const child = this.spawn(['console', '--listen', '127.0.0.1:0', ...flags], { user });
    const [, origin, token] = await printed(child, /(http:\/\/[^/\s]+)\/#token=(\S+)\s/);
    return { origin, token, process: child };
  }

  async #loginConsole() {
    const address = `127.0.0.1:${await reservePorts(1)}`;
    const tls = `${this.directory}/tls`;
    await launch([BINARY, 'tls', 'init', '--dir', tls, '--node', '1=127.0.0.1']).closed;
    const child = launch([
      BINARY, 'console', '--bootstrap', this.bootstrap, '--login', '--listen', address, '--url', `https://${address}`,
      '--cert', `${tls}/node-1/server.pem`, '--key', `${tls}/node-1/server.key`,
    ]);
    await printed(child, /https:\/\/127/);
    return { origin: `https://${address}`, process: child };
  }

  /** Ends every process. None may have panicked. */
  async stop() {
    await Promise.all([...children].map((child) => child.stop()));
    for (const child of children) assert.equal(/(panicked at|ringlog: fatal:).*\n.*/.exec(child.err)?.[0], undefined);
  }
}

export const cluster = new Cluster();
