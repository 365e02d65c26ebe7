// What all pages share: the keyboard, themes, narrow windows, polling and formatting.

import assert from 'node:assert/strict';

import { cluster, eventually, press, see, test } from './harness.mjs';

const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

async function tabTo(page, locator) {
  await locator.waitFor();
  for (let presses = 0; !(await hasFocus(locator)); presses += 1) {
    assert(presses < 40, `Tab does not reach ${locator}`);
    await page.keyboard.press('Tab');
  }
}

test('the keyboard alone finds a topic and opens a record', async ({ open }) => {
  await cluster.cli(['topic', 'create', 'keyboard']);
  await cluster.produce('keyboard', [{ value: 'typed' }]);
  const page = await open('/transactions');
  const link = (name) => page.getByRole('link', { name, exact: true }).first();
  const activate = (locator) => tabTo(page, locator).then(() => page.keyboard.press('Enter'));
  await activate(link('Topics'));
  await page.getByRole('heading', { name: 'Topics' }).waitFor();
  await page.keyboard.type('/keyboard');
  await eventually(async () => (await page.locator('tbody tr').count()) === 1);
  await tabTo(page, link('keyboard'));
  await cluster.cli(['topic', 'create', 'a-keyboard']);
  await page.evaluate(() => dispatchEvent(new Event('refresh')));
  await see(page, 'a-keyboard');
  assert(await hasFocus(link('keyboard')), 'the focus follows its row');
  await page.keyboard.press('Enter');
  const offset = page.getByTitle('Show the record');
  await activate(offset);
  await see(page.getByRole('dialog'), 'typed');
  await page.keyboard.press('Escape');
  await eventually(() => hasFocus(offset));
});

test('every section fits a narrow window, and the theme is remembered', async ({ open }) => {
  const page = await open('/topics/%E0', { viewport: { width: 400, height: 800 }, colorScheme: 'dark' });
  await see(page, 'There is no such page');
  for (const name of ['Cluster', 'Latency', 'Top', 'Topics', 'Schemas', 'Groups', 'Transactions', 'Security']) {
    await press(page, 'Menu');
    await page.getByRole('navigation', { name: 'Main' }).getByText(name, { exact: true }).click();
    await page.getByRole('heading', { name, level: 1 }).waitFor();
    await eventually(async () => (await page.getByLabel('Loading').count()) === 0);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 400, name);
  }
  assert.equal(await page.locator('html').getAttribute('data-theme'), 'dark');
  await press(page, 'Menu');
  await press(page, 'Switch theme');
  await page.reload();
  assert.equal(await page.locator('html').getAttribute('data-theme'), 'light');
});

test('polling survives an outage, and pauses while the tab is hidden', async ({ open }) => {
  await cluster.cli(['topic', 'create', 'outage']);
  const page = await open('/topics?filter=outage');
  await see(page, 'outage');
  await page.route('**/api/**', (route) => route.abort());
  await page.evaluate(() => dispatchEvent(new Event('refresh')));
  await see(page, 'The console does not respond');
  await see(page, 'outage');
  await page.unroute('**/api/**');
  const requests = await page.evaluate(() => {
    const send = window.fetch;
    let count = 0;
    window.fetch = (...request) => ++count && send(...request);
    Object.defineProperty(document, 'hidden', { value: true, configurable: true });
    dispatchEvent(new Event('refresh'));
    const hidden = count;
    delete document.hidden;
    document.dispatchEvent(new Event('visibilitychange'));
    return { hidden, resumed: count > 0 };
  });
  assert.deepEqual(requests, { hidden: 0, resumed: true });
  await page.getByText('The console does not respond').first().waitFor({ state: 'detached' });
});

test('numbers are formatted exactly, and missing ones are not zero', async ({ open }) => {
  const page = await open('/none');
  const cases = [
    ['number', '9223372036854775807', '9,223,372,036,854,775,807'],
    ['number', null, '–'],
    ['bytes', '1536', '1.5 KiB'],
    ['bytes', 0, '0 B'],
    ['duration', 0.25, '250 µs'],
    ['duration', 3_900_000, '1 h 5 min'],
    ['duration', 604_800_000, '7 d'],
    ['time', '1700000000001', '2023-11-14 22:13:20.001'],
    ['time', '9000000000000000', '9000000000000000 ms'],
    ['time', -1, '–'],
  ];
  const formatted = await page.evaluate(async (inputs) => {
    const format = await import('/format.js');
    return inputs.map(([name, value]) => [name, value, format[name](value)]);
  }, cases);
  assert.deepEqual(formatted, cases);
});
