import { cluster, see, testWithDeadBroker } from './harness.mjs';

testWithDeadBroker('the pages still load when the quorum is lost', async ({ open, after }) => {
  await Promise.all([cluster.console(), cluster.console({ user: 'nobody' })]);
  await cluster.brokers[2].stop();
  after(() => cluster.startBroker(2));
  const page = await open('/');
  await see(page, 'The metadata quorum has no leader');
  await see(page, cluster.address(1));
  await see(page.getByRole('group', { name: 'Brokers' }), '1 of 3');
  const denied = await open('/', { user: 'nobody' });
  for (const [viewer, node, state] of [[page, 2, 'Unreachable'], [page, 1, 'No controller'], [denied, 2, 'Unreachable']]) {
    await viewer.visit(`/brokers/${node}`);
    await see(viewer.getByRole('group', { name: 'State' }), state);
  }
  await page.visit('/groups');
  await see(page, 'Broker 2 is unavailable');
});
