import assert from 'node:assert/strict';

import { attempt, expectRow, row, run, submit } from './actions.mjs';
import { MARKUP, cluster, press, see, test } from './harness.mjs';

test('the oldest transaction comes first, and only the one shown is aborted', async ({ open, after }) => {
  await run('topic create ledger --partitions 1');
  const producers = [`ledger-z${MARKUP}`, 'ledger-a'].map((transactionalId) =>
    cluster.kafka().producer({ transactionalId, transactionTimeout: 600_000 }));
  after(() => Promise.all(producers.map((producer) => producer.disconnect())));
  await Promise.all(producers.map((producer) => producer.connect()));
  const begin = async (producer) => {
    const transaction = await producer.transaction();
    await transaction.send({ topic: 'ledger', messages: [{ value: 'v' }] });
    return transaction;
  };
  const [older, newer] = [await begin(producers[0]), await begin(producers[1])];

  const page = await open('/topics/ledger/transactions');
  await expectRow(page, MARKUP, /^0\|.*\|0\|$/);
  await page.visit('/transactions?filter=ledger');
  await expectRow(page, 'ledger-', /^ledger-z.*\|Ongoing\|.*\|ledger \[0]\|Abort\|ledger-a/);
  await press(row(page, MARKUP), 'Abort');
  await submit(page, 'Abort');
  await assert.rejects(older.commit());
  await press(page, 'All');
  await expectRow(page, 'ledger-', /^ledger-a.*\|Abort\|ledger-z.*\|$/);

  await press(row(page, 'ledger-a'), 'Abort');
  await newer.commit();
  const next = await begin(producers[1]);
  await attempt(page, 'Abort');
  await see(page, 'has begun another');

  // A transaction seems to hang while its coordinator is away. The console must check again.
  await page.route('**/api/transactions/of-topic', async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({ json: { ...json, rows: json.rows.map((it) => ({ ...it, transactional_id: null, hanging: true })) } });
  });
  await page.visit('/topics/ledger/transactions');
  await press(row(page, 'hanging'), 'Abort');
  await attempt(page, 'Abort');
  await see(page, 'does not hang');
  await next.commit();
});
