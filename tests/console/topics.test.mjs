import assert from 'node:assert/strict';

import { attempt, expectRow, follow, records, row, run, submit, typed } from './actions.mjs';
import { MARKUP, cluster, eventually, press, see, test } from './harness.mjs';

test('a topic is created, resized, configured and deleted', async ({ open }) => {
  const describe = async () => (await run('topic describe stock')).topics[0];
  const page = await open('/topics');
  await press(page, 'Create topic');
  await attempt(page, 'Create', { Name: MARKUP });
  await see(page, 'INVALID_TOPIC');
  await submit(page, 'Create', { Name: 'stock', Partitions: 1, 'Replication factor': 2, Settings: 'cleanup.policy = compact\n' });
  await cluster.produce('stock', records(7));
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

test('the topic list has pages, and shows a reader only its own topics', async ({ open, after }) => {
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
  await see(page, 'End offset');
  await press(page, 'Delete topic');
  await attempt(page, 'Delete', typed('public-paged-61'));
  await see(page, 'TOPIC_AUTHORIZATION_FAILED');
});

test('a tiered topic shows its ranges and upload lag', async ({ open }) => {
  await run('topic create history --partitions 1 --config remote.storage.enable=true');
  await cluster.produce('history', records(7));
  await expectRow(await open('/topics/history'), '0 to 6', /\|0 to 6.+ B\|0 to 6\|None/);
});
