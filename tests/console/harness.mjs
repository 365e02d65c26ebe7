// What a test file imports. Tests run one at a time on one cluster, so each uses names of its own.

import assert from 'node:assert/strict';
import { test as nodeTest } from 'node:test';

import { launchBrowser, openPage } from './browser.mjs';
import { PATIENCE_MS, ROOT, cluster } from './cluster.mjs';

export { PASSWORD, cluster, eventually } from './cluster.mjs';

/** For names and values. A test fails if this becomes an element. */
export const MARKUP = '<img data-injected src=x onerror=alert(1)>"\'&amp;';

const SCREENSHOTS = `${process.env.CARGO_TARGET_DIR ?? `${ROOT}/target`}/test-run/console`;
const healthy = [];
const degraded = [];

/**
 * Declares a test. Its body receives `open(path, options)`, described at `openPage`, `after(cleanup)` and
 * `skip(reason)`.
 */
export const test = (name, body) => healthy.push({ name, body });

/**
 * Declares a test that runs at the end, after broker 3 was killed. `prepare` runs before the kill, and the body
 * receives its result as `prepared`.
 */
export const testWithDeadBroker = (name, body, prepare) => degraded.push({ name, body, prepare });

/** Loads a file's tests. If `isShort`, keeps only its first one, unless that needs a dead broker. */
export async function load(file, isShort) {
  const before = healthy.length;
  await import(`./${file}`);
  if (!isShort) return;
  healthy.splice(before + 1);
  degraded.splice(0);
}

/** Waits until the text is visible in a page or locator. */
export const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();

/** Clicks the button with exactly this name. */
export const press = (scope, name) => scope.getByRole('button', { name, exact: true }).click();

function run(browser, { name, body, prepared }) {
  return nodeTest(name, { timeout: 6 * PATIENCE_MS }, async (context) => {
    const pages = [];
    const open = async (path, options) => {
      const page = await openPage(browser, path, options);
      pages.push(page);
      return page;
    };
    try {
      await body({ open, prepared: await prepared, after: context.after.bind(context), skip: context.skip.bind(context) });
      for (const page of pages.filter((page) => !page.isClosed())) assert.equal(await page.locator('[data-injected]').count(), 0);
    } catch (error) {
      await pages.findLast((page) => !page.isClosed())?.screenshot({ path: `${SCREENSHOTS}/${name.replace(/\W+/g, '-')}.png` });
      throw error;
    } finally {
      const problems = pages.flatMap((page) => page.problems);
      await Promise.all(pages.map((page) => page.close()));
      // A script error explains a timeout, so it replaces that failure.
      assert.deepEqual(problems, []);
    }
  });
}

export async function runTests(pattern) {
  const [first, last] = [healthy, degraded].map((tests) => tests.filter(({ name }) => pattern.test(name)));
  assert(first.length + last.length > 0, `no test matches ${pattern}`);
  const [browser] = await Promise.all([launchBrowser(), cluster.start()]);
  for (const declared of first) await run(browser, declared);
  await Promise.allSettled(last.map((declared) => (declared.prepared = declared.prepare?.())));
  await cluster.brokers[3].stop();
  for (const declared of last) await run(browser, declared);
  await nodeTest('no broker or console panicked', () => Promise.all([browser.close(), cluster.stop()]));
}
