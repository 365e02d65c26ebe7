import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { logIn } from './actions.mjs';
import { BINARY, installed, launch, printed } from './cluster.mjs';
import { MARKUP, PASSWORD, cluster, eventually, press, see, test, testWithDeadBroker } from './harness.mjs';

const run = promisify(execFile);
const region = (page, name) => page.getByRole('region', { name });
const query = (page) => new URLSearchParams(page.url().split('?')[1]);

/** Repeats an action until the returned function is called. */
function repeat(action, pauseMs) {
  let isStopped = false;
  const done = (async () => {
    for (; !isStopped; await sleep(pauseMs)) await action();
  })();
  return () => {
    isStopped = true;
    return done;
  };
}

/** Produces until the returned function is called. */
async function produce(kafka, topic) {
  const producer = kafka.producer();
  await producer.connect();
  const send = () => producer.send({ topic, messages: [{ value: 'x' }] });
  await eventually(send);
  const stop = repeat(send, 40);
  return () => stop().finally(() => producer.disconnect());
}

/** Selects the whole plot. */
async function drag(page) {
  const { x, y, width, height } = await page.getByLabel('Latency heatmap').boundingBox();
  await page.mouse.move(x + 1, y + 1);
  await page.mouse.down();
  await page.mouse.move(x + width - 1, y + height - 1);
  await page.mouse.up();
}

test('latency: an area is selected by mouse, keyboard and URL', async ({ open, after }) => {
  const [page] = await Promise.all([open('/'), cluster.cli(['topic', 'create', 'timed'])]);
  after(await produce(cluster.kafka(`${MARKUP}\u202e`), 'timed'));
  await see(region(page, 'Produce latency'), /of their time is in/);
  await drag(page);
  await region(page, 'Selected area').getByRole('table', { name: 'Stages' }).waitFor();
  await Promise.all([page.waitForResponse((it) => it.request().postData()?.includes('"seconds":"60"')), press(page, '1 min')]);
  await press(page, 'Clear selection');
  await region(page, 'Slowest 1%').waitFor();

  await page.getByLabel('Latency heatmap').focus();
  for (const key of ['Escape', 'Shift+ArrowLeft', 'Shift+ArrowLeft', 'Shift+ArrowUp', 'Enter']) await page.keyboard.press(key);
  await region(page, 'Selected area').waitFor();
  await page.getByRole('tooltip').waitFor();
  const [from, to, low, high] = query(page).get('area').split('-').map(Number);
  assert.deepEqual([to - from, high - low], [3, 2]);
  await page.keyboard.press('Escape');
  await region(page, 'Slowest 1%').waitFor();

  await page.visit(`/latency?area=${to}-${to + 600}-0-999`);
  await see(region(page, 'Slowest requests'), `${MARKUP}\\u{202e}`);
  await see(region(page, 'Slowest requests'), /^timed\/\d/);
  await press(page, 'Count');
  await see(page, /^1 to [\d,]+ request/);
  await press(page, '10 min');
  for (const [label, value] of [['API', '(replica)'], ['Broker', '2'], ['Shard', '0']]) {
    await page.getByLabel(label, { exact: true }).selectOption(value);
    assert.equal(query(page).get(label.toLowerCase()), value);
  }
  await page.visit(`/latency?api=${encodeURIComponent(MARKUP)}&area=9-1-x&seconds=-5`);
  await see(region(page, 'Slowest 1%'), 'No requests');
});

test('latency: a note says when producers are paying for a backlog', async ({ open }) => {
  const page = await open('/');
  let debt = 0;
  await page.route(/\/api\/latency\b/, async (route) => {
    const json = await (await route.fetch()).json();
    const background = [{ class: 'read', bytes: 1e6, busy_us: 1e3, debt }];
    await route.fulfill({ json: { ...json, area: { ...json.area, background } } });
  });
  await page.visit('/latency');
  await see(region(page, 'Background work'), /^read$/);
  assert.equal(await page.getByText('paying for a backlog').count(), 0);
  debt = 0.5;
  await see(region(page, 'Background work'), 'Producers are paying for a backlog');
  await page.unrouteAll({ behavior: 'ignoreErrors' });
});

test('latency: needs Describe on the cluster, and hides other topics', async ({ open, after }) => {
  const allow = (...resource) => cluster.cli(['acl', 'add', '--user', 'monitor', '--operation', 'describe', ...resource]);
  await Promise.all([
    cluster.cli(['user', 'create', 'monitor'], { input: `${PASSWORD}\n` }),
    cluster.cli(['topic', 'create', 'timed-secret']),
    allow('--cluster'),
  ]);
  after(await produce(cluster.kafka('hidden-writer'), 'timed-secret'));
  const page = await open('/latency?area=0-99999999999-0-999', { user: 'monitor' });
  await see(region(page, 'Slowest requests'), 'hidden-writer');
  assert.equal(await page.getByText('timed-secret').count(), 0);

  await cluster.cli(['acl', 'remove', '--user', 'monitor', '--operation', 'describe', '--cluster']);
  await see(page, 'needs the permission Describe on the cluster');
  assert(await page.getByLabel('Latency heatmap').isHidden());
});

test('latency: a spike is there for users who log in later, as far as their ACLs allow', async ({ open, after }) => {
  await Promise.all([
    cluster.cli(['user', 'create', 'on-call'], { input: `${PASSWORD}\n` }),
    cluster.cli(['acl', 'add', '--user', 'on-call', '--operation', 'describe', '--cluster']),
    cluster.cli(['topic', 'create', 'spiked', '--partitions', 1]),
  ]);
  const [{ leader }] = (await cluster.json(['topic', 'describe', 'spiked'])).topics[0].partitions;
  const controller = (await cluster.json(['cluster', 'status'])).leader;
  const follower = cluster.brokers[[1, 2, 3].find((id) => id !== leader && id !== controller)];
  const producer = cluster.kafka(`spike${MARKUP}`).producer();
  await producer.connect();
  after(() => producer.disconnect());
  const send = () => producer.send({ topic: 'spiked', messages: [{ value: 'x' }] });
  await eventually(send);
  const from = Math.floor(Date.now() / 1000) - 2;
  follower.kill('SIGSTOP');
  await Promise.all([send(), sleep(300).then(() => follower.kill('SIGCONT'))]);

  const page = await open('/', { login: true });
  for (const user of ['admin', 'on-call', 'reader']) {
    await page.visit(`/latency?area=${from}-${from + 600}-0-999`);
    await logIn(page, user);
    await see(page, user === 'reader' ? 'needs the permission Describe on the cluster' : `spike${MARKUP}`);
    assert.equal(await page.getByText('spiked/0').count() > 0, user === 'admin');
    await press(page, 'Log out');
    await see(page, 'Use your credentials');
  }
});

test('latency: a slowed disk appears as sync or log', async ({ open, skip }) => {
  const disk = `${cluster.directory}/slow-disk`;
  mkdirSync(disk);
  try {
    await run('mkfs.ext4', ['-q', '-m', '0', '-b', '4096', `${disk}.image`, '1G']);
    await run('mount', ['-o', 'loop', `${disk}.image`, disk]);
  } catch (error) {
    return skip(`cannot mount a loop device, which needs root: ${error.message.replaceAll('\n', ' ')}`);
  }
  const broker = launch([
    BINARY, 'start', '--data-dir', `${disk}/data`, '--shards', 1, '--listen', '127.0.0.1:0', '--http', 'off', '--console', '127.0.0.1:0',
  ]);
  const stops = [];
  try {
    const [, address] = await printed(broker, /^ringlog ready: (\S+) /m);
    const [, origin, token] = await printed(broker, /(http:\/\/[^/\s]+)\/#token=(\S+)\s/);
    const { Kafka, logLevel } = installed('kafkajs');
    stops.push(await produce(new Kafka({ brokers: [address], logLevel: logLevel.NOTHING }), 'slowed'));
    const page = await open('/latency', { server: { origin, token } });
    // One command, so that the disk is thawed even if this process dies.
    const freeze = 'mountpoint -q "$0" && trap "" INT TERM && fsfreeze --freeze "$0" && sleep 0.4 && fsfreeze --unfreeze "$0"';
    stops.push(repeat(() => run('sh', ['-c', freeze, disk]), 50));
    // A healthy disk has the same dominant stage, so the time must be that of the freeze.
    await page.getByRole('table', { name: 'Stages' }).getByRole('row', { name: /^(sync|log) ([2-9]\d\d ms|[\d.]+ s)/ }).first().waitFor();
    await see(page, /of their time is in the (sync|log) stage/);
    await see(page, /Likely cause: .*disk/);
    await page.close();
  } finally {
    await Promise.allSettled(stops.map((stop) => stop()));
    await broker.stop();
    await run('umount', ['--lazy', disk]);
  }
});

testWithDeadBroker('latency: a dead broker is missing, and the others are still sampled', async ({ open }) => {
  const page = await open('/latency?api=DescribeLatency');
  await see(page, 'No data from broker 3');
  await see(page, 'broker missing');
  await page.getByRole('table', { name: 'Stages' }).waitFor();
  await page.getByLabel('Broker', { exact: true }).selectOption('3');
  await see(page, /^No data$/);
  await see(page.getByRole('group', { name: 'Requests per second' }), '–');
});
