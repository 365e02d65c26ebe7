// The console says "steady" and "healthy" only when it is true.

import assert from 'node:assert/strict';
import { readFileSync, renameSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { expectRow, follow, refresh, run } from './actions.mjs';
import { BINARY, BROKER_SETTINGS, ROOT, launch, printed } from './cluster.mjs';
import { MARKUP, PASSWORD, cluster, eventually, see, test } from './harness.mjs';

test('a lag is steady only if it is constant or swings within one range', async () => {
  const source = readFileSync(`${ROOT}/src/cli/console/web/pages/trend.js`, 'base64');
  const { direction } = await import(`data:text/javascript;base64,${source}`);
  // Polled every 3 s, and committed every 5 s.
  const commits = (drift) => Array.from({ length: 40 }, (_, index) => 1e6 + ((3 * index) % 5) * 100 + drift * index);
  for (const [lags, expected] of [
    [[21_200, 22_208, 23_216, 24_224], 'rising'],
    [[1e9, 1e9, 1e9, 1e9 + 1], 'rising'],
    [[5, 0, 5, 0, 5, 0, 5, 9000], 'rising'],
    [[9000, 6000, 3000, 0, 0, 100, 200, 300], 'rising'],
    [[900, 800, 850, 500], 'falling'],
    [[7, 7, 7, 7], 'steady'],
    [commits(0), 'steady'],
    [commits(2), 'rising'],
    [commits(-2), 'falling'],
    [commits(50), 'rising'],
    [[900, 0, 0, 900], 'varying'],
    [[900, 900, 900, 100], 'varying'],
    [[7, 7, 7], null],
    [[7, 7, 7, 7, null], null],
  ]) assert.equal(direction(lags), expected, String(lags));
});

test('only a falling lag has an estimate of its end, from its recent rate', async () => {
  const source = readFileSync(`${ROOT}/src/cli/console/web/pages/trend.js`, 'base64');
  const { catchUpMs } = await import(`data:text/javascript;base64,${source}`);
  for (const [lags, expected] of [
    [[9000, 8000, 7000, 6000], 18_000],
    [[9000, 8900, 8800, 6800, 4800], 7200],
    [[100, null, 400, 300, 200, 100], 3000],
    [[3000, 2000, 1000, 0], null],
    [[1000, 2000, 3000, 4000], null],
  ]) {
    const found = catchUpMs(lags, lags.map((_, index) => index * 3000));
    assert.equal(found && Math.round(found), expected, String(lags));
  }
});

test('a large and old lag is a problem, named only to those who may see it, and its growth is not steady', async ({ open, after }) => {
  const group = `backlog${MARKUP}`;
  const produce = (count) => cluster.cli(['produce', 'backlog'], { input: 'x\n'.repeat(count) });
  await Promise.all([
    run('topic create backlog --partitions 1'),
    cluster.cli(['user', 'create', 'watcher'], { input: `${PASSWORD}\n` }),
    run('acl add --user watcher --operation describe --cluster'),
  ]);
  after(() => run('topic delete backlog'));
  await Promise.all([produce(21_200), run('group reset --topic backlog --to earliest', group)]);
  // The lag must be a minute old, which is longer than `eventually` waits.
  const isNamed = async () => (await run('cluster status')).health.problems.some((it) => it.alert === 'RinglogConsumerLag');
  while (!(await isNamed())) await sleep(2000);
  const page = await open('/');
  await see(page, `Group ${group}: 21200 records in topic backlog`);
  await eventually(async () => {
    const status = await cluster.cli(['cluster', 'status'], { user: 'watcher' });
    assert.match(status, /group \(hidden\): 21200 records/);
    assert.doesNotMatch(status, /backlog/);
  });
  await follow(page, 'Show groups');
  await expectRow(page, group, / Behind\|.*\|21,200\|/);
  for (const lag of ['22,208', '23,216', '24,224']) {
    await produce(1008);
    await refresh(page);
    await expectRow(page, group, new RegExp(`\\|${lag}\\|`));
  }
  await expectRow(page, group, /rising$/);
});

test('a group is behind at once at a coordinator that has not watched its lag', async ({ open, after }) => {
  await Promise.all(['stale', 'fresh'].map((topic) => run(`topic create inherited-${topic} --partitions 1`)));
  after(() => run('topic delete inherited-stale inherited-fresh'));
  // Records from the future stay young, however long this test takes.
  for (const [name, shiftMs] of [['inherited-stale', -600_000], ['inherited-fresh', 600_000]]) {
    await cluster.produce(name, Array(10_500).fill({ value: 'x', timestamp_ms: Date.now() + shiftMs }));
    await run(`group reset ${name} --topic ${name} --to earliest`);
  }
  const { problems } = (await run('cluster status')).health;
  assert.match(JSON.stringify(problems), /group inherited-stale: 10500/);
  assert.doesNotMatch(JSON.stringify(problems), /inherited-fresh/);
  await expectRow(await open('/groups?filter=inherited'), 'inherited-stale', / Behind\|/);
});

test('the badge and cluster status agree when the object store is lost', async ({ open, after }) => {
  const store = `${cluster.directory}/lost-store`;
  const broker = launch([
    BINARY, 'start', '--data-dir', `${store}-${MARKUP}`, '--ephemeral', '--shards', 1, '--listen', '127.0.0.1:0', '--http', 'off',
    '--console', '127.0.0.1:0', '--set=remote.log.storage.system.enable=true', `--set=ringlog.remote.url=file://${store}`,
    '--set=ringlog.remote.upload.interval.ms=100', ...BROKER_SETTINGS.map((setting) => `--set=${setting}`),
  ]);
  after(() => broker.stop());
  const [, address] = await printed(broker, /^ringlog ready: (\S+) /m);
  const [, origin, token] = await printed(broker, /(http:\/\/[^/\s]+)\/#token=(\S+)\s/);
  const cli = async (command) => {
    const child = launch([BINARY, ...command.split(' '), '-b', address]);
    child.stdin.end('x\n');
    assert.deepEqual(await child.closed, [0, null], child.err);
    return child.out;
  };
  const status = async () => JSON.parse(await cli('cluster status --json'));
  await cli('topic create archived --partitions 1 --config remote.storage.enable=true');
  await cli('produce archived');
  await eventually(async () => (await status()).tiered_storage.remote_bytes > 0);
  const page = await open('/', { server: { origin, token } });
  const expectAlerts = (expected) => eventually(async () => {
    const { problems, unchecked } = (await status()).health;
    // The host's own disk may be nearly full.
    assert.deepEqual([problems.map((it) => it.alert).filter((it) => it !== 'RinglogDiskFilling'), unchecked], [expected, []]);
    assert.match(await page.locator('.page-head .badge').textContent(), new RegExp(problems.length ? `^${problems.length} problem` : '^Healthy'));
  });
  await expectAlerts([]);
  renameSync(store, `${store}-away`);
  await cli('produce archived');
  await see(page, 'Broker 1 cannot use the object store');
  await expectAlerts(['RinglogRemoteStoreFailing']);
  assert.match(await cli('cluster status'), /\nhealth: warning\n {2}The object store is unavailable/);
});
