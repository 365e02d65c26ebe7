import { cluster, see, testWithDeadBroker } from './harness.mjs';

testWithDeadBroker('the pages still load when the quorum is lost', async ({ open, after }) => {
  await cluster.console();
  await cluster.brokers[2].stop();
  after(() => cluster.startBroker(2));
  const page = await open('/');
  await see(page, 'The metadata quorum has no leader');
  await see(page, cluster.address(1));
  await page.visit('/groups');
  await see(page, 'Broker 2 is unavailable');
});
