// Fills a cluster with a shop's data, puts it under load, and takes pictures of the pages.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import { attempt, submit } from './actions.mjs';
import { launchBrowser, openPage } from './browser.mjs';
import { cluster, eventually } from './cluster.mjs';
import { press } from './harness.mjs';
import { avro, register, registry } from './registry.mjs';

const [directory, only] = process.argv.slice(2);
const TOPICS = { orders: 6, payments: 3, shipments: 3, clickstream: 6, 'inventory.updates': 3, 'public.prices': 1 };
const SHIPMENT = `syntax = "proto3";
package shop;

// One per order and warehouse.
message Shipment {
  int64 order = 1;
  repeated string parcels = 2;
  map<string, string> labels = 3 [deprecated = true];
}`;
const LOOKS = [['light', 'light', 1360], ['dark', 'dark', 1360], ['narrow', 'light', 400]];

// Name, path, and what to do there. The latency history fills while the other pages are visited.
const VIEWS = [
  ['topics', '/topics'],
  ['topic-create', '/topics?', (page) => press(page, 'Create topic')],
  ['topic-partitions', '/topics/orders/partitions'],
  ['topic-settings', '/topics/orders/settings'],
  ['topics-sorted', '/topics?sort=size_bytes&descending=true'],
  ['topic-consumers', '/topics/orders/consumers', (page) => page.getByLabel('Lag is rising').first().waitFor({ state: 'attached' })],
  ['topic-acls', '/topics/orders/acls'],
  ['topic-delete-records', '/topics/payments', async (page) => {
    await press(page, 'Delete records');
    await page.getByLabel('Range').selectOption('back');
    await attempt(page, 'Preview', { Records: 100 });
  }],
  ['topic-compacted', '/topics/customers/partitions'],
  ['topic-transactions', '/topics/payments/transactions'],
  ['records', '/topics/orders'],
  ['records-columns', '/topics/orders?columns=/status%0A/customer/country%0A/total'],
  ['records-choose-columns', '/topics/orders?columns=/status', (page) => page.getByText('50 records').waitFor().then(() => press(page, 'Columns'))],
  ['records-search', '/topics/orders/records?text=refunded&since=2h'],
  ['record', '/topics/orders/records?record=0-3'],
  ['record-with-schema', '/topics/shipments?record=0-0'],
  ['records-produce', '/topics/shipments/records', (page) => press(page, 'Produce')],
  ['schemas', '/schemas'],
  ['schema', '/schemas/refunds-value'],
  ['schema-of-record', '/schemas/ids/4'],
  ['schema-json', '/schemas/public.prices-value'],
  ['schema-changes', '/schemas/refunds-value?compare=1'],
  ['schema-check', '/schemas/money', async (page) => {
    await press(page, 'New version');
    await page.getByLabel('Schema', { exact: true }).fill(avro('Money', [{ name: 'cents', type: 'string' }]));
    await press(page, 'Check');
    await page.getByRole('alert').waitFor();
  }],
  ['schema-delete', '/schemas/shipments-value', (page) => press(page, 'Delete subject')],
  ['schemas-of-topic', '/topics/shipments/schemas'],
  ['groups', '/groups'],
  ['group', '/groups/billing'],
  ['group-members', '/groups/billing/members'],
  ['group-reset', '/groups/analytics', (page) => press(page, 'Reset offsets').then(() => press(page, 'Preview'))],
  ['transactions', '/transactions'],
  ['security', '/security'],
  ['security-roles', '/security/roles'],
  ['security-role', '/security/roles/analysts'],
  ['security-create-role', '/security/roles', (page) => press(page, 'Create role')],
  ['security-acls', '/security/acls'],
  ['security-acls-of-user', '/security/acls?principal=User:reader'],
  ['security-quotas', '/security/quotas'],
  ['security-add-acls', '/security/acls', (page) => press(page, 'Add ACLs')],
  ['security-add-quota', '/security/quotas', (page) => press(page, 'Add quota')],
  ['latency', '/latency'],
  ['cluster', '/'],
  ['broker', '/brokers/1', () => sleep(10_000)],
  ['broker-settings', '/brokers/3/settings'],
  ['broker-decommission', '/brokers/3', (page) => press(page, 'Decommission')],
  ['broker-maintenance', '/brokers/3?', (page) => press(page, 'Start maintenance').then(() => submit(page, 'Start'))],
  ['cluster-degraded', '/?', (page) => cluster.brokers[3].stop().then(() => page.locator('.notice.bad').first().waitFor())],
];

function order(n) {
  const value = {
    id: 48_000 + n,
    status: ['paid', 'created', 'shipped', 'paid', 'delivered', 'created', 'refunded'][n % 7],
    customer: { id: (n * 37) % 900, country: ['DE', 'US', 'JP', 'BR'][n % 4] },
    items: [{ sku: `SKU-${(n * 131) % 9000}`, quantity: 1 + (n % 3) }],
    total: ((n * 7919) % 30_000) / 100,
  };
  return { key: `order-${value.id}`, value, headers: [['source', 'checkout'], ['trace', (n * 2_654_435_761).toString(16)]] };
}

async function startShop() {
  const run = (command) => cluster.cli(command.split(' '));
  for (const [name, partitions] of Object.entries(TOPICS)) await run(`topic create ${name} --partitions ${partitions}`);
  await run('topic create customers --partitions 3 --config cleanup.policy=compact');
  let count = 0;
  for (const topic of ['orders', 'payments', 'customers']) await cluster.produce(topic, Array.from({ length: 2000 }, () => order(count++)));
  await run('consume orders --group analytics --count 300');
  await run('quota set --user reader consumer_byte_rate=50MB');
  await run('acl add --user checkout --producer --topic orders');
  await run('role create analysts reader Group:analytics');
  await run('acl add --principal Role:analysts --consumer --topic clickstream');
  for (const command of [
    'consume orders payments --group billing',
    'consume orders --share-group fulfilment',
    'bench produce --topic clickstream --rate 200KB/s --records-per-request 4 --duration 10m',
  ]) cluster.spawn(command.split(' '));
  const orders = cluster.spawn(['produce', 'orders', '--format', 'json']);
  setInterval(() => orders.stdin.write(`${JSON.stringify(order(count++))}\n`), 200);
  const producer = cluster.kafka('checkout').producer({ transactionalId: 'checkout-1', transactionTimeout: 600_000 });
  await producer.connect();
  await (await producer.transaction()).send({ topic: 'payments', messages: [{ value: '{}' }] });
}

async function registerSchemas() {
  await register('money', 'avro', avro('Money', [{ name: 'cents', type: 'long' }]));
  const fields = Object.entries({ id: 'long', order: 'long', customer: 'string', country: 'string', sum: 'Money' }).map(([name, type]) => ({ name, type }));
  for (const more of [[{ name: 'items', type: 'int' }], [{ name: 'items', type: 'long' }, { name: 'reason', type: ['null', 'string'], default: null }]]) {
    await register('refunds-value', 'avro', avro('Refund', [...fields, ...more]), '--reference', 'Money=money');
  }
  await register('shipments-value', 'protobuf', SHIPMENT);
  const properties = { sku: { type: 'string', pattern: '^SKU-' }, price: { type: 'number', minimum: 0 } };
  await register('public.prices-value', 'json', JSON.stringify({ type: 'object', properties, required: ['sku'], additionalProperties: false }));
  await cluster.cli(['produce', 'shipments', '--partition', 0, ...(await registry()).flags], { input: '{"order":48001,"parcels":["P-17"]}\n' });
}

async function capture(page, name) {
  await page.locator('h1').waitFor();
  await eventually(async () => (await page.getByLabel('Loading').count()) === 0);
  for (const [look, colorScheme, width] of LOOKS) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: /^(cluster|latency)/.test(name) ? 1400 : 860 });
    // A canvas is drawn again after a resize.
    await sleep(200);
    await page.screenshot({ path: `${directory}/${name}-${look}.png` });
  }
  assert.deepEqual(page.problems, []);
}

const [browser] = await Promise.all([launchBrowser(), cluster.start()]);
await startShop();
await registerSchemas();
const page = await openPage(browser, '/', { flags: (await registry()).flags });
await page.waitForResponse(/api\/latency/);
if ('login'.match(only)) await capture(await openPage(browser, '/', { login: true }), 'login');
for (const [name, path, act] of VIEWS.filter(([name]) => name.match(only))) {
  await page.visit(path);
  await act?.(page);
  await capture(page, name);
}
await Promise.all([browser.close(), cluster.stop()]);
process.exit();
