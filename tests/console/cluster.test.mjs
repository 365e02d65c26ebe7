import assert from 'node:assert/strict';

import { expectRow, follow, records, row, run, submit } from './actions.mjs';
import { cluster, eventually, press, see, test, testWithDeadBroker } from './harness.mjs';

test('the cluster page shows brokers, disks and the quorum, and cancels moves', async ({ open, after }) => {
  await run('topic create moving --partitions 2 --replication-factor 1 --config leader.replication.throttled.replicas=*');
  await run('cluster config set leader.replication.throttled.rate=1');
  after(() => Promise.all([run('cluster config unset leader.replication.throttled.rate'), run('topic delete moving')]));
  const layout = async () => (await run('topic describe moving')).topics[0].partitions.map((it) => it.replicas);
  const before = await layout();
  await Promise.all(before.map(async ([node], partition) => {
    await cluster.cli(['produce', 'moving', '--partition', partition], { input: `${'x'.repeat(500_000)}\n`.repeat(6) });
    await run(`cluster move moving ${partition} --to ${(node % 3) + 1} --no-wait`);
  }));

  const page = await open('/');
  await expectRow(page, cluster.address(2), /^2.*\|Serving\|/);
  await expectRow(page, `${cluster.directory}/2`, /replica.* free\|2\|.*\/2.*B\/s/);
  assert.equal(await row(page.getByRole('table', { name: 'Quorum members' }), 'voter').count(), 2);
  await expectRow(page, 'moving-0', /\d → \d.* left/);
  await press(row(page, 'moving-0'), 'Cancel');
  await submit(page, 'Stop moving');
  await expectRow(page, 'moving-0', /^$/);
  await see(page, '1 in progress');
  await press(page, 'Cancel all');
  await submit(page, 'Stop moving');
  await see(page, 'No partition is moving');
  await eventually(async () => assert.deepEqual(await layout(), before));
});

test('a user without rights sees the brokers and nothing else', async ({ open }) => {
  await run('topic create hidden');
  await run('group reset hidden --topic hidden --to earliest');
  const page = await open('/', { user: 'nobody' });
  await see(page, 'require Describe on the cluster');
  await see(page, 'Health unknown');
  await see(page, cluster.address(1));
  const denied = ['/topics/hidden', '/topics/hidden/settings', '/groups/hidden', '/security', '/security/acls', '/security/quotas'];
  const empty = [['/topics', 'No topics'], ['/groups', 'No groups'], ['/transactions?show=all', 'No open transactions']];
  denied.push('/topics/hidden/consumers', '/topics/hidden/acls', '/brokers/1/settings');
  for (const [path, text] of [...empty, ...denied.map((path) => [path, 'Not authorized'])]) {
    await page.visit(path);
    await see(page, text);
  }
});

testWithDeadBroker('the administration pages name what a dead broker took with it', async ({ open, prepared: lost }) => {
  const page = await open('/');
  await expectRow(page, cluster.address(3), /Fenced/);
  await see(page, 'Broker 3 is fenced');
  await see(page, 'Partitions have no leader');
  await see(page, 'Partitions are under-replicated');
  await see(page, 'Broker 3 has not reported its metrics');
  await follow(page, 'Show topics');
  await page.getByLabel('Filter topics').fill('fragile');
  await expectRow(page, 'fragile', /^fragile\|1 offline\|3\|1\|–\|–$/);
  await follow(page, 'fragile');
  await expectRow(page, 'none', new RegExp(`^${lost.partition}\\|None\\|`));
  await page.visit('/brokers/3');
  await see(page.getByRole('group', { name: 'State' }), 'Fenced');
  await see(page, cluster.address(3));
  await page.visit('/groups?filter=fragile');
  await expectRow(page, 'fragile', new RegExp(`\\|≥ ${30 - lost.end_offset}\\|`));
  await follow(page, 'fragile');
  await see(page, 'unknown for 1 partition');
  await page.visit('/transactions?filter=fragile');
  await see(page, 'No matches');
  await page.visit('/security');
  await see(page, 'super user');
}, async () => {
  await run('topic create fragile --partitions 3 --replication-factor 1');
  await Promise.all([0, 1, 2].map((partition) => run(`cluster move fragile ${partition} --to ${partition + 1}`)));
  await cluster.produce('fragile', records(30));
  await run('group reset fragile --topic fragile --to earliest');
  return (await run('topic describe fragile')).topics[0].partitions[2];
});
