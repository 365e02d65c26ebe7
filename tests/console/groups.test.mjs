import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';

import { attempt, expectRow, follow, records, refresh, run, sortBy, submit, typed } from './actions.mjs';
import { CACHE, ROOT, launch } from './cluster.mjs';
import { MARKUP, PASSWORD, cluster, eventually, press, see, test } from './harness.mjs';

const committed = async (group) => (await run('group describe', group)).groups[0].partitions.map((it) => it.committed_offset);

test('a group shows its lag, and a reset commits what was previewed', async ({ open }) => {
  const group = `lagging/?#%${MARKUP}`;
  await run('topic create lagged --partitions 1');
  await cluster.produce('lagged', records(10));
  await run('group reset --topic lagged --to 4', group);
  const page = await open('/groups?filter=lagging');
  await expectRow(page, group, /\|Empty\|classic\|lagged\|0\|6\|/);
  await follow(page, group);

  await press(page, 'Reset offsets');
  await page.getByLabel('Reset to').selectOption('time');
  await attempt(page, 'Preview', { 'Local time': '2020-01-01T00:00' });
  await expectRow(page, 'lagged-0', /\|4\|0\|Rereads 4$/);
  await page.getByLabel('Reset to').selectOption('latest');
  await attempt(page, 'Preview');
  await expectRow(page, 'lagged-0', /\|4\|10\|Skips 6$/);
  assert.deepEqual(await committed(group), [4]);
  await cluster.produce('lagged', records(1));
  await submit(page, 'Reset 1 partition');
  await expectRow(page, 'lagged', /^lagged\|0\|10\|11\|1\|/);
  await follow(page, 'Members');
  await see(page, 'No members');

  await press(page, 'Delete group');
  await submit(page, 'Delete', typed(group));
  assert(!(await run('group list')).groups.some((it) => it.group === group));
});

test('a reset shows all that it skips, is whole, and is not taken for progress', async ({ open }) => {
  await Promise.all([run('topic create public-skipped --partitions 4'), run('topic create unread --partitions 1')]);
  await Promise.all([0, 1, 2, 3].map((partition) => cluster.cli(['produce', 'public-skipped', '--partition', partition], { input: 'x\n'.repeat(10) })));
  await run('topic trim public-skipped --partition 2 --before 3');
  await run('group reset public-skipper --topic public-skipped --partition 0 --to 4');
  const { partitions } = await run('group reset public-skipper --topic public-skipped --to latest --dry-run');
  const page = await open('/groups/public-skipper');
  const lag = page.getByRole('group', { name: 'Lag' });
  const sample = () => Promise.all([page.waitForResponse('**/groups/describe'), refresh(page)]);
  await eventually(async () => sample().then(async () => assert.match(await lag.textContent(), /33.*steady/)));

  await press(page, 'Reset offsets');
  await page.getByLabel('Reset to').selectOption('latest');
  await attempt(page, 'Preview', { Partitions: '0, 1-2' });
  await expectRow(page, 'public-skipped-', /^\S+-0\|4\|10\|Skips 6\|\S+-1\|–\|10\|Skips 10\|\S+-2\|–\|10\|Skips 7$/);
  assert.deepEqual(partitions.map((it) => it.skipped), [6, 10, 7, 10]);
  await submit(page, 'Reset 3 partitions');
  await see(lag, /^10$/);
  assert.doesNotMatch(await page.getByRole('main').textContent(), /Caught up|falling/);

  await run('acl add --user reader --operation describe --topic unread');
  const reset = cluster.spawn('group reset public-skipper --topic public-skipped --topic unread --to earliest'.split(' '), { user: 'reader' });
  assert.deepEqual(await reset.closed, [1, null]);
  assert.match(reset.err, /unread.*TOPIC_AUTHORIZATION_FAILED/);
  assert.deepEqual(await committed('public-skipper'), [10, 10, 10, null]);
});

test('groups of all types show their members, and a share group is changed', async ({ open, after }) => {
  await run('topic create shared --partitions 2');
  await run('group reset kind-share --share --topic shared --to earliest');
  const settings = {
    'bootstrap.servers': cluster.bootstrap, 'group.id': 'kind-consumer', 'client.id': `${MARKUP}\u202e`,
    'security.protocol': 'SASL_PLAINTEXT', 'sasl.mechanism': 'SCRAM-SHA-256', 'sasl.username': 'admin', 'sasl.password': PASSWORD,
  };
  const members = {
    classic: cluster.spawn(['consume', 'shared', '--group', 'kind-classic']),
    share: cluster.spawn(['consume', 'shared', '--share-group', 'kind-share']),
    consumer: launch([`${CACHE}/venv/bin/python`, `${import.meta.dirname}/member.py`, 'shared', JSON.stringify(settings)]),
  };
  after(() => Promise.all(Object.values(members).map((member) => member.stop())));
  const page = await open('/groups?filter=kind-');
  for (const type of Object.keys(members)) await expectRow(page, `kind-${type}`, new RegExp(`\\|Stable\\|${type}\\|shared\\|1\\|`));
  await press(page, 'Share');
  await expectRow(page, 'kind-c', /^$/);
  for (const type of Object.keys(members)) {
    await page.visit(`/groups/kind-${type}/members`);
    await expectRow(page, '127.0.0.1', new RegExp(`\\|${type}.*\\|shared \\[0–1]$`));
  }
  await see(page, `${MARKUP}\\u{202e}`);
  await press(page, 'Reset offsets');
  await attempt(page, 'Preview');
  await see(page, 'has 1 active member');

  await members.share.stop('SIGTERM');
  await cluster.cli(['produce', 'shared', '--partition', 1], { input: 'a\nb\nc\n' });
  await page.visit('/groups/kind-share/settings');
  await press(page, 'Change share.auto.offset.reset');
  await submit(page, 'Save', { 'share.auto.offset.reset': 'earliest' });
  await eventually(async () => (await run('group config get kind-share share.auto.offset.reset')).settings[0].value === 'earliest');
  await press(page, 'Reset offsets');
  await page.getByLabel('Reset to').selectOption('back');
  await attempt(page, 'Preview', { Partitions: 1, Records: 1 });
  await submit(page, 'Reset 1 partition');
  assert.deepEqual(await committed('kind-share'), [0, 2]);
  await follow(page, 'Offsets');
  await press(page, 'Delete the offsets in shared');
  await submit(page, 'Delete', typed('shared'));
  await see(page, 'No offsets');
});

test('groups are sorted by lag across pages', async ({ open }) => {
  await run('topic create ranked --partitions 1');
  await cluster.produce('ranked', records(60));
  const { origin, token } = await cluster.console();
  const headers = { Origin: origin, 'Content-Type': 'application/json', Authorization: `Bearer ${token}` };
  const name = (lag) => `ranked-${100 + lag}${MARKUP}`;
  // Much cheaper than a command for each group.
  for (let lag = 1; lag <= 52; lag++) {
    const body = JSON.stringify({ group: name(lag), partitions: [{ topic: 'ranked', partition: 0, after: 60 - lag }] });
    await eventually(async () => (await fetch(`${origin}/api/groups/reset`, { method: 'POST', headers, body })).ok);
  }
  const page = await open('/groups?filter=ranked');
  await sortBy(page, 'Lag', name(52));
  await press(page, 'Next page');
  await expectRow(page, 'ranked', /^ranked-102.*ranked-101/);
  await sortBy(page, 'Lag', name(1));
});

test('a streams group shows its tasks', async ({ open, after, skip }) => {
  if (!existsSync(`${CACHE}/kafka-libs`)) return skip("the member needs Kafka's message schemas: run tests/setup java");
  await run('topic create streamed --partitions 2');
  await run('group reset application --topic streamed --to earliest');
  const member = launch(
    [`${CACHE}/venv/bin/python`, '-B', `${import.meta.dirname}/streams_member.py`, cluster.bootstrap, PASSWORD, 'application', 'streamed'],
    { PYTHONPATH: `${ROOT}/tests/clients`, RINGLOG_TEST_CACHE: CACHE });
  after(() => member.stop());
  const page = await open('/groups');
  await press(page, 'Streams');
  await expectRow(page, 'application', /\|Stable\|streams\|streamed\|1\|/);
  await page.visit('/groups/application/members');
  await see(page, 'Active tasks 0_0, 0_1');
});
