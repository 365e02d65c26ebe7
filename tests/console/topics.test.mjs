import assert from 'node:assert/strict';

import { attempt, expectRow, follow, records, row, run, sortBy, submit, typed } from './actions.mjs';
import { MARKUP, cluster, eventually, press, see, test } from './harness.mjs';

test('a topic is created, resized, configured and deleted', async ({ open }) => {
  const describe = async () => (await run('topic describe stock')).topics[0];
  const page = await open('/topics');
  await press(page, 'Create topic');
  await attempt(page, 'Create', { Name: MARKUP });
  await see(page, 'INVALID_TOPIC');
  await submit(page, 'Create', { Name: 'stock', Partitions: 1, 'Replication factor': 2, Settings: 'cleanup.policy = compact\n' });
  await see(page, 'This topic has no records');
  await cluster.produce('stock', records(7));
  await follow(page, 'Partitions');
  await expectRow(page, 'dirty', /^0\|\d\|\d\d\|0\|7\|/);

  await press(page, 'Resize');
  await submit(page, 'Save', { Partitions: 2, 'Replication factor': 3 });
  await eventually(async () => assert.deepEqual((await describe()).partitions.map((it) => it.replicas.length), [3, 3]));

  await follow(page, 'Settings');
  await press(page, 'Change retention.bytes');
  await attempt(page, 'Save', { 'retention.bytes': MARKUP });
  await see(page, 'INVALID_CONFIG');
  await submit(page, 'Save', { 'retention.bytes': '9007199254740993' });
  await press(page, 'Reset cleanup.policy');
  await submit(page, 'Reset');
  await see(page, '9007199254740993');
  const settings = [{ name: 'retention.bytes', value: '9007199254740993', source: 'topic' }];
  await eventually(async () => assert.deepEqual((await describe()).configs, settings));

  await press(page, 'Delete topic');
  assert(await page.getByRole('button', { name: 'Delete', exact: true }).isDisabled());
  await submit(page, 'Delete', typed('stock'));
  await page.visit('/topics/stock');
  await see(page, 'Not found');
  assert(!(await run('topic list')).topics.some((it) => it.topic === 'stock'), 'browsing must not create it');
});

test('a refused resize changes nothing', async ({ open }) => {
  await run('topic create unresized --partitions 1');
  const page = await open('/topics/unresized/partitions');
  await press(page, 'Resize');
  await attempt(page, 'Save', { Partitions: 6, 'Replication factor': 9 });
  await see(page, 'must be between 1 and 3');
  // Brokers refuse this if the topic has more partitions already.
  await submit(page, 'Save', { Partitions: 2, 'Replication factor': 2 });
  await eventually(async () => assert.deepEqual((await run('topic describe unresized')).topics[0].partitions.map((it) => it.replicas.length), [2, 2]));
});

test('a retention takes a unit, and refuses what is ambiguous', async ({ open }) => {
  const expectValues = (...values) => eventually(async () =>
    assert.deepEqual((await run('topic describe aged')).topics[0].configs.map((it) => it.value), values));
  const page = await open('/topics');
  await press(page, 'Create topic');
  await attempt(page, 'Create', { Name: 'aged', Settings: 'retention.ms=30' });
  await see(page, 'needs a unit');
  await submit(page, 'Create', { Settings: 'retention.ms=3d\nretention.bytes = 1 GiB' });
  await expectValues('1073741824', '259200000');
  await page.visit('/topics/aged/settings?filter=retention');
  await press(page, 'Change retention.ms');
  assert.equal(await page.getByLabel('retention.ms', { exact: true }).inputValue(), '3d');
  for (const [value, reason] of [['6m', /min.*mo/], ['7', /needs a unit/]]) {
    await attempt(page, 'Save', { 'retention.ms': value });
    await see(page.getByRole('alert'), reason);
  }
  await submit(page, 'Save', { 'retention.ms': '90 min' });
  await expectValues('1073741824', '5400000');
});

test('a list of partitions is read whole, or refused', async ({ open }) => {
  await run('topic create listed --partitions 4');
  await Promise.all([0, 1, 2, 3].map((partition) => cluster.cli(['produce', 'listed', '--partition', partition], { input: 'x\n'.repeat(2 ** partition) })));
  const trim = cluster.spawn(['topic', 'trim', 'listed', '--before', 2]);
  assert.deepEqual(await trim.closed, [1, null]);
  const page = await open('/topics/listed?partitions=0,1-2');
  await see(page, '7 records');
  await press(page, 'Delete records');
  await page.getByLabel('Range').selectOption('latest');
  for (const [list, reason] of [[',', 'ascending ranges'], ['0, 2-1', 'ascending ranges'], ['0, 3-4', /has 4 partitions\.$/]]) {
    await attempt(page, 'Preview', { Partitions: list });
    await see(page.getByRole('alert'), reason);
  }
  await attempt(page, 'Preview', { Partitions: '0, 2-3' });
  await see(page, 'Delete 13 records');
});

test('a dialog gives advice in its own words', async ({ open, after }) => {
  await run('topic create advised --partitions 1');
  await run('role create advised');
  await run('acl add --principal Role:advised --operation read --topic advised');
  after(() => run('acl remove --principal Role:advised --all').then(() => run('role delete advised')));
  const page = await open('/security/roles?filter=advised');
  await press(page, 'Delete role');
  await attempt(page, 'Delete', typed('advised'));
  await see(page, 'Remove them first on the ACLs tab');
  await page.visit('/brokers/3');
  await press(page, 'Decommission');
  await attempt(page, 'Decommission', typed('broker 3'));
  await see(page, /resize the topic \S+ to a replication factor of 2/);
});

test('a topic opens on its records, and shows its retention and cleanup policy', async ({ open }) => {
  await run('topic create kept --partitions 1');
  await cluster.produce('kept', records(2));
  const page = await open('/topics?filter=kept');
  await follow(page, 'kept');
  await see(page, '2 records');
  const policy = page.getByRole('group', { name: 'Retention and cleanup policy' });
  await see(policy, 'Retention 7 d Cleanup policy delete');
  const topics = [
    [['retention.ms=-1'], 'Retention unlimited Cleanup policy delete'],
    [['cleanup.policy=compact'], 'Retention the last record of each key Cleanup policy compact'],
    [['cleanup.policy=compact,delete', 'retention.bytes=1073741824'], 'Retention 7 d or 1 GiB per partition Cleanup policy compact, delete'],
    [['remote.storage.enable=true', 'local.retention.ms=3600000'], 'Retention 7 d Local retention 1 h Cleanup policy delete'],
  ];
  for (const [index, [settings, text]] of topics.entries()) {
    await run(`topic create kept-${index} --partitions 1`, ...settings.flatMap((setting) => ['--config', setting]));
    await page.visit(`/topics/kept-${index}/consumers`);
    await see(policy, text);
  }
  for (const [bookmark, text] of [['/topics/kept?sort=end_offset', 'End offset'], ['/topics/kept/records?key=k1', '1 record']]) {
    await page.visit(bookmark);
    await see(page, text);
  }

  await run('acl add --user reader --operation describe --topic kept');
  const reader = await open('/topics/kept', { user: 'reader' });
  await see(reader, 'Not authorized');
  await follow(reader, 'Partitions');
  await see(reader, 'End offset');
});

test('the topic list has pages, sorts across them, and shows a reader only its own topics', async ({ open, after }) => {
  const topics = [...Array.from({ length: 52 }, (_, index) => `public-paged-${index + 10}`), 'secret-paged'];
  const admin = cluster.kafka().admin();
  await admin.connect();
  await admin.createTopics({ waitForLeaders: false, topics: topics.map((topic) => ({ topic, numPartitions: 1, replicationFactor: 1 })) });
  after(() => admin.deleteTopics({ topics }).finally(() => admin.disconnect()));
  await cluster.produce('public-paged-61', records(3));

  const page = await open('/topics?filter=PAGED', { user: 'reader' });
  await see(page, '1–50 of 52');
  await press(page, 'Next page');
  await expectRow(page, 'public-paged-61', /\|In sync\|1\|1\|3\|–$/);
  assert.equal(await row(page, 'paged').count(), 2);
  await follow(page, 'public-paged-61');
  await see(page, '3 records');
  await see(page, 'require DescribeConfigs on the topic');
  await press(page, 'Delete topic');
  await attempt(page, 'Delete', typed('public-paged-61'));
  await see(page, 'TOPIC_AUTHORIZATION_FAILED');

  const sorted = await open('/topics?filter=paged&page=2');
  await sortBy(sorted, 'Size', 'public-paged-61');
  await see(sorted, '1–50 of 53');
  await sortBy(sorted, 'Topic', 'public-paged-10');
  await sortBy(sorted, 'Topic', 'secret-paged');
  await sorted.reload();
  assert.equal(await sorted.locator('[aria-sort=descending]').textContent(), 'Topic');
});

test('a tiered topic shows its ranges and upload lag', async ({ open }) => {
  await run('topic create history --partitions 1 --config remote.storage.enable=true');
  await cluster.produce('history', records(7));
  await expectRow(await open('/topics/history/partitions'), '0 to 6', /\|0 to 6.+ B\|0 to 6\|None/);
});

test('a topic lists its consumers with their lag in it, and the ACLs that apply', async ({ open }) => {
  const [group, user] = [`both${MARKUP}`, `clerk${MARKUP}`];
  await Promise.all([['public-sales', 5], ['returns', 100]].map(async ([topic, count]) => {
    await run(`topic create ${topic} --partitions 1`);
    await cluster.produce(topic, records(count));
    await run(`group reset --topic ${topic} --to 2`, group);
    await run(`group reset ${topic}-only --topic ${topic} --to 0`);
  }));
  await run('acl add --user elsewhere --operation read --topic returns --group public-sales');
  const page = await open('/topics/public-sales');
  await follow(page, 'Consumers');
  await expectRow(page, group, /\|Empty\|classic\|0\|3\|/);
  await sortBy(page, 'Lag', 'public-sales-only');
  assert.equal(await page.locator('tbody tr').count(), 2);

  await follow(page, 'ACLs');
  await expectRow(page, 'Allow read', /^User:reader\|Allow read\|topic public Prefix\|$/);
  await press(page, 'Add ACLs');
  await page.getByLabel('write', { exact: true }).check();
  await submit(page, 'Add', { User: user });
  await expectRow(page, user, /\|Allow write\|topic public-sales /);
  await press(row(page, user), 'Remove ACL');
  await submit(page, 'Remove', typed('public-sales'));
  await expectRow(page, user, /^$/);

  const reader = await open('/topics/public-sales/consumers', { user: 'reader' });
  await expectRow(reader, 'Empty', /^public-sales-only\|[^<]*$/);
});

test('exactly the previewed records are deleted, after a confirmation', async ({ open }) => {
  const fill = () => cluster.cli(['produce', 'trimmed', '--partition', 1], { input: `${MARKUP}\n`.repeat(10) });
  const create = () => run('topic create trimmed --partitions 2').then(fill);
  const starts = async () => (await run('topic describe trimmed')).topics[0].partitions.map((it) => it.log_start_offset);
  await create();
  const page = await open('/topics/trimmed/partitions');
  await sortBy(page, 'Size', '1');
  await press(page, 'Delete records');
  await page.getByLabel('Range').selectOption('offset');
  await attempt(page, 'Preview', { Partitions: MARKUP, Offset: 4 });
  await page.getByRole('alert').waitFor();
  await attempt(page, 'Preview', { Partitions: '' });
  await see(page, 'beyond the end of trimmed-0');
  await attempt(page, 'Preview', { Partitions: 1 });
  await expectRow(page, 'trimmed-1', /\|4\|4\|6$/);
  assert(await page.getByRole('button', { name: 'Delete 4 records' }).isDisabled());

  await run('topic delete trimmed').then(create);
  await attempt(page, 'Delete 4 records', typed('trimmed'));
  await see(page, 'may have been recreated');
  await page.getByLabel('Range').selectOption('latest');
  await attempt(page, 'Preview');
  await expectRow(page, 'trimmed-1', /\|10\|10\|0$/);
  await fill();
  assert.deepEqual(await starts(), [0, 0]);
  await submit(page, 'Delete 10 records', typed('trimmed'));
  assert.deepEqual(await starts(), [0, 10]);
});
