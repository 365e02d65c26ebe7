// Compares the Cluster, Topics and Groups pages of a small and a large broker, which run side by side.
//
//   tests/setup browser && node tests/console/scale.mjs [--small 100] [--large 10000] [--rounds 15] [--json]
//
// Each broker has that many topics, and as many groups with a commit each. A time ends with the first frame that shows
// the page's table. A first load uses a new console process and a new browser profile, so nothing is cached. A revisit
// follows a link in that page. RINGLOG_BIN is the binary (target/release/ringlog).

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { parseArgs } from 'node:util';

import { launchBrowser } from './browser.mjs';
import { BINARY, cluster, eventually, installed, launch, printed } from './cluster.mjs';

const PAGES = [
  { name: 'Cluster', path: '/', table: 'Brokers' },
  { name: 'Topics', path: '/topics', table: 'Topics' },
  { name: 'Groups', path: '/groups', table: 'Groups' },
];
const BATCH = 250;
const TIMEOUT_MS = 120_000;

const text = (value) => ({ type: 'string', default: value });
const { values } = parseArgs({ options: { small: text('100'), large: text('10000'), rounds: text('15'), json: { type: 'boolean' } } });
const [small, large, rounds] = [values.small, values.large, values.rounds].map(Number);
assert([small, large, rounds].every((count) => Number.isInteger(count) && count > 0), 'sizes and rounds must be positive integers');

/** Uses kafkajs's connection class, because its admin client joins a group for every commit. */
async function populate(address, size) {
  const [Broker, Pool, sockets] = ['broker', 'network/connectionPool', 'network/socketFactory'].map((name) => installed(`kafkajs/src/${name}`));
  const { Kafka, logLevel } = installed('kafkajs');
  const logger = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING }).logger();
  const [host, port] = address.split(':');
  const options = { host, port: Number(port), logger, socketFactory: sockets(), connectionTimeout: TIMEOUT_MS, requestTimeout: TIMEOUT_MS };
  const broker = new Broker({ logger, connectionPool: new Pool(options) });
  await broker.connect();
  await eventually(() => broker.findGroupCoordinator({ groupId: 'any', coordinatorType: 0 }));
  const commit = (topic) => broker.offsetCommit({
    groupId: `readers-of-${topic}`, groupGenerationId: -1, memberId: '', topics: [{ topic, partitions: [{ partition: 0, offset: '0' }] }],
  });
  const names = Array.from({ length: size }, (_, index) => `service.events.${String(index).padStart(6, '0')}`);
  while (names.length) {
    const batch = names.splice(0, BATCH);
    await broker.createTopics({ topics: batch.map((topic) => ({ topic, numPartitions: 1, replicationFactor: 1 })), timeout: TIMEOUT_MS });
    await Promise.all(batch.map((topic) => eventually(() => commit(topic))));
  }
  assert.equal((await broker.listGroups()).groups.length, size);
  await broker.disconnect();
}

async function startBroker(directory, size) {
  const child = launch([BINARY, 'start', '--data-dir', directory, '--ephemeral', '--shards', 1, '--listen', '127.0.0.1:0', '--http', 'off']);
  const [, address] = await printed(child, /^ringlog ready: \S*?(127\.0\.0\.1:\d+) /m);
  await populate(address, size);
  return address;
}

/** Runs in the page. `shown()` resolves to the time after the first frame with the table. */
function watch(table) {
  globalThis.shown = () => new Promise((resolve) => {
    new MutationObserver((_, observer) => {
      if (!document.querySelector(`table[aria-label="${table}"]`)) return;
      observer.disconnect();
      requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
    }).observe(document, { childList: true, subtree: true });
  });
  globalThis.firstLoad = globalThis.shown();
}

async function measure(browser, address, { path, table }) {
  const server = launch([BINARY, 'console', '--bootstrap', address, '--listen', '127.0.0.1:0']);
  const [, origin, token] = await printed(server, /(http:\/\/[^/\s]+)\/#token=(\S+)\s/);
  const page = await browser.newPage({ viewport: { width: 1360, height: 860 }, reducedMotion: 'reduce' });
  // Closing the page fails a measurement that never ends.
  const deadline = setTimeout(() => page.close(), TIMEOUT_MS);
  // This starts the renderer, whose cost would flatter the ratio.
  await page.goto(`${origin}/logo.svg`);
  await page.evaluate((value) => localStorage.setItem('token', value), token);
  await page.addInitScript(watch, table);
  await page.goto(`${origin}/#${path}`);
  const first = await page.evaluate(() => globalThis.firstLoad);
  if (path !== '/') assert(!(await page.locator('tbody').textContent()).includes('–'), 'every row must be complete');
  await page.goto(`${origin}/#/nowhere`);
  await page.getByText('There is no such page').waitFor();
  const revisit = await page.evaluate(async (hash) => {
    const [start, end] = [performance.now(), globalThis.shown()];
    location.hash = hash;
    return (await end) - start;
  }, path);
  clearTimeout(deadline);
  await Promise.all([page.close(), server.stop()]);
  return { 'first load': first, revisit };
}

function median(numbers) {
  const sorted = numbers.toSorted((a, b) => a - b);
  return (sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2;
}

async function compare(browser, addresses, page) {
  const samples = [[], []];
  // Round 0 warms the browser up.
  for (let round = 0; round <= rounds; round++) {
    for (const side of round % 2 ? [0, 1] : [1, 0]) samples[side].push(await measure(browser, addresses[side], page));
  }
  return Object.keys(samples[0][0]).map((visit) => {
    const [few, many] = samples.map((side) => median(side.slice(1).map((sample) => sample[visit])));
    return { page: page.name, visit, small_ms: few, large_ms: many, ratio: many / few };
  });
}

const directory = mkdtempSync(`${tmpdir()}/ringlog-scale-`);
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
const browser = await launchBrowser();
const addresses = [await startBroker(`${directory}/small`, small), await startBroker(`${directory}/large`, large)];
const results = [];
for (const page of PAGES) results.push(...await compare(browser, addresses, page));
await Promise.all([browser.close(), cluster.stop()]);

if (values.json) {
  console.log(JSON.stringify({ small, large, rounds, results }));
} else {
  console.log(`| Page, median of ${rounds} | ${small} topics and groups | ${large} topics and groups | Ratio |\n|---|---:|---:|---:|`);
  for (const it of results) {
    console.log(`| ${it.page}, ${it.visit} | ${it.small_ms.toFixed(0)} ms | ${it.large_ms.toFixed(0)} ms | ${it.ratio.toFixed(2)} |`);
  }
}
