import assert from 'node:assert/strict';

import { attempt, expectRow, follow, run, submit, typed } from './actions.mjs';
import { SPARE } from './cluster.mjs';
import { MARKUP, cluster, eventually, press, see, test } from './harness.mjs';

test('a setting is changed and reset for one broker and for all', async ({ open }) => {
  const name = 'log.retention.bytes';
  const expectValues = (...values) => eventually(async () => {
    const found = await Promise.all([1, 2].map((node) => run(`cluster config get ${name} --node ${node}`)));
    assert.deepEqual(found.map((it) => Number(it.settings[0].value)), values);
  });
  const page = await open('/');
  await follow(page, '2');
  await follow(page, 'Settings');
  await page.getByLabel('Filter settings').fill('super.users');
  await expectRow(page, 'User:admin', /\|Static\|Set at start$/);
  await page.getByLabel('Filter settings').fill(name);
  await press(page, `Change ${name}`);
  await attempt(page, 'Save', { [name]: MARKUP });
  await see(page, /INVALID_(CONFIG|REQUEST)/);
  for (const [scope, value, source] of [['all', 8e9, /\|Cluster\|/], ['2', 9e9, /\|Broker\|/]]) {
    if (scope !== 'all') await press(page, `Change ${name}`);
    await page.getByLabel('Apply to').selectOption(scope);
    await submit(page, 'Save', { [name]: value });
    await expectRow(page, name, source);
    await expectValues(8e9, value);
  }
  for (const [value, source] of [[8e9, /\|Cluster\|/], [-1, /\|Default\|/]]) {
    await press(page, `Reset ${name}`);
    await submit(page, 'Reset');
    await expectRow(page, name, source);
    await expectValues(value, value);
  }
  await page.visit(`/brokers/${encodeURIComponent(MARKUP)}`);
  await see(page, 'is not a number');
});

test('a broker shows its address, disk use and traffic, and to a user without rights its address', async ({ open, after }) => {
  await run('topic create busy --partitions 1');
  const [{ leader }] = (await run('topic describe busy')).topics[0].partitions;
  const producer = cluster.spawn(['produce', 'busy']);
  const timer = setInterval(() => producer.stdin.write(`${'x'.repeat(1000)}\n`), 200);
  after(() => clearInterval(timer));
  after(() => producer.stop().then(() => run('topic delete busy')));
  const page = await open(`/brokers/${leader}`);
  await see(page, cluster.address(leader));
  await expectRow(page.getByRole('table', { name: 'Disks' }), 'used', new RegExp(`^${cluster.directory}/${leader}[^|]*\\|[^|]*B used, [^|]*B free$`));
  for (const name of ['Received', 'Sent']) await see(page.getByRole('group', { name }), /^[1-9].*B\/s/);

  const denied = await open('/brokers/2', { user: 'nobody' });
  await see(denied, cluster.address(2));
  await see(denied, 'require Describe on the cluster');
  assert.deepEqual(await denied.getByRole('main').locator('button, table').allTextContents(), []);
});

test('a broker goes through maintenance and a decommission', async ({ open, after }) => {
  await run('topic create drained --partitions 1 --replication-factor 1 --config leader.replication.throttled.replicas=*');
  after(() => run('topic delete drained'));
  await cluster.startBroker(SPARE);
  await run(`cluster move drained 0 --to ${SPARE}`);
  await cluster.cli(['produce', 'drained'], { input: `${'x'.repeat(500_000)}\n`.repeat(6) });
  const page = await open(`/brokers/${SPARE}`);
  await press(page, 'Start maintenance');
  await attempt(page, 'Start');
  await see(page, /would leave drained-0 with 0 in-sync.*or check Force/);
  await page.getByLabel('Force').check();
  await submit(page, 'Start');
  await see(page, 'It still leads 1 partition');
  assert.equal((await run('cluster status')).members[SPARE - 1].mode, 'maintenance');
  await press(page, 'Return to service');
  await submit(page, 'Return');
  await see(page, 'Start maintenance');

  await run('cluster config set leader.replication.throttled.rate=1');
  await press(page, 'Decommission');
  assert(await page.getByRole('dialog').getByRole('button', { name: 'Decommission' }).isDisabled());
  await submit(page, 'Decommission', typed(`broker ${SPARE}`));
  await see(page, '1 replica left to move');
  await expectRow(page, 'drained-0', /4 → \d.* left/);
  await run('cluster config unset leader.replication.throttled.rate');
  await see(page, 'The broker is empty');
  await cluster.brokers[SPARE].stop('SIGTERM');
  await see(page, 'This broker is not registered');
});

test('a read-only console neither offers nor accepts changes of brokers and deletions of records', async ({ open }) => {
  const options = { flags: ['--read-only'] };
  const page = await open('/brokers/1', options);
  for (const [path, text] of [['/brokers/1', 'Quorum role'], ['/brokers/1/settings', 'Source'], ['/topics/public/acls', 'User:reader']]) {
    await page.visit(path);
    await see(page, text);
    assert.equal(await page.getByRole('button', { name: /^(Start|Decommission|Change|Delete|Add|Remove)/ }).count(), 0, path);
  }
  const { origin, token } = await cluster.console(options);
  const headers = { Origin: origin, 'Content-Type': 'application/json', Authorization: `Bearer ${token}` };
  for (const route of ['brokers/maintenance', 'brokers/decommission', 'brokers/recommission', 'settings/change', 'topics/trim']) {
    const response = await fetch(`${origin}/api/${route}`, { method: 'POST', headers, body: '{}' });
    assert.deepEqual(await response.json(), { error: 'the console is read-only' }, route);
  }
});
