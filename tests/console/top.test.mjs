import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import { run } from './actions.mjs';
import { MARKUP, cluster, eventually, see, test } from './harness.mjs';

test('top: a hot key is named, and rows open to their topics and keys', async ({ open, after }) => {
  await run('topic create skewed --partitions 4');
  const producer = cluster.kafka(`skewing${MARKUP}`).producer();
  await producer.connect();
  const send = () => producer.send({ topic: 'skewed', messages: Array(50).fill({ key: MARKUP, value: 'x' }) });
  await eventually(send);
  let isStopped = false;
  const sending = (async () => {
    for (; !isStopped; await sleep(40)) await send();
  })();
  after(() => {
    isStopped = true;
    return sending.finally(() => producer.disconnect());
  });

  const page = await open('/top');
  const follow = (name) => page.getByRole('main').getByRole('link', { name, exact: true }).first().click();
  await see(page, 'of the records of topic');
  await follow(`skewing${MARKUP}`);
  await see(page.getByRole('table', { name: 'Topics' }), 'skewed');
  await follow('Open');
  await see(page.getByRole('region', { name: 'Most frequent keys' }), MARKUP);

  const tenant = await open('/top', { user: 'reader' });
  await see(tenant, 'These are your own clients');
  assert.equal(await tenant.getByText('skewing').count(), 0);
});
