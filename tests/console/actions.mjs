// Steps that the tests of the administration pages share.

import assert from 'node:assert/strict';

import { PASSWORD, cluster, eventually, press } from './harness.mjs';

/** Runs a command whose arguments have no spaces, followed by `rest`, and returns its document. */
export const run = (command, ...rest) => cluster.json([...command.split(' '), ...rest]);

export const row = (scope, text) => scope.getByRole('row').filter({ hasText: text });

export const follow = (page, name) => page.getByRole('main').getByRole('link', { name, exact: true }).first().click();

/** Repeats the page's polls now. */
export const refresh = (page) => page.evaluate(() => dispatchEvent(new Event('refresh')));

/** Waits until the only row with this text has cells that match, joined by `|`. It refreshes instead of awaiting a poll. */
export async function expectRow(page, text, pattern) {
  let attempts = 0;
  await eventually(async () => {
    // The pauses double, so that a slow response is not discarded for ever.
    if (++attempts >= 8 && Number.isInteger(Math.log2(attempts))) await refresh(page);
    assert.match((await row(page, text).locator('td').allTextContents()).join('|'), pattern);
  });
}

/** Clicks a column's title, and waits until the first row starts with this name. */
export async function sortBy(page, title, first) {
  await press(page.locator('thead'), title);
  await eventually(async () => assert.equal(await page.locator('td').first().textContent(), first));
}

/** Fills the open dialog by label, and presses a button. */
export async function attempt(page, button, values = {}) {
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label, { exact: true }).fill(String(value));
  await press(dialog, button);
}

/** The same, and the dialog must close without an error. */
export async function submit(page, button, values) {
  await attempt(page, button, values);
  await eventually(async () => assert.deepEqual(await page.locator('dialog').allTextContents(), []));
}

export async function logIn(page, user, password = PASSWORD) {
  await page.getByLabel('User', { exact: true }).fill(user);
  await page.getByLabel('Password', { exact: true }).fill(password);
  await page.keyboard.press('Enter');
}

export const typed = (name) => ({ 'Type the name to confirm': name });

export const records = (count) => Array.from({ length: count }, (_, index) => ({ key: `k${index}`, value: 'v' }));
