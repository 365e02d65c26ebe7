import assert from 'node:assert/strict';

import { attempt, expectRow, follow, row, run, submit, typed } from './actions.mjs';
import { MARKUP, PASSWORD, cluster, eventually, press, see, test } from './harness.mjs';

test('a user gets a password, ACLs and quotas, and loses them', async ({ open }) => {
  const passwords = (text) => ({ Password: text, 'Repeat the password': text });
  const page = await open('/security');
  await press(row(page, 'super user'), 'Delete user');
  await see(page, 'This is the last super user');
  await submit(page, 'Cancel');
  await press(page, 'Create user');
  await attempt(page, 'Create', { Name: 'reader', ...passwords('first secret') });
  await see(page, 'already exists');
  await submit(page, 'Create', { Name: MARKUP });
  await press(row(page, MARKUP), 'Change password');
  await submit(page, 'Save', passwords(PASSWORD));
  await eventually(() => cluster.cli(['topic', 'list'], { user: MARKUP }));

  await row(page, MARKUP).getByRole('link').click();
  await press(page, 'Add ACLs');
  await page.getByLabel('Resource').selectOption('group');
  await page.getByLabel('Match').selectOption('prefixed');
  for (const name of ['read', 'delete']) await page.getByRole('checkbox', { name }).check();
  await attempt(page, 'Add', { User: `${MARKUP} `, Name: 'a*' });
  await see(page, 'leave out the *');
  await submit(page, 'Add', { Name: ` ${MARKUP}` });
  await press(row(page, 'allow delete'), 'Remove ACL');
  await submit(page, 'Remove', typed(MARKUP));
  const acl = { principal: `User:${MARKUP}`, permission: 'allow', operation: 'read', resource: 'group', name: MARKUP, pattern: 'prefixed', host: '*' };
  await eventually(async () => assert.deepEqual((await run('acl list --user', MARKUP)).acls, [acl]));

  await follow(page, 'Quotas');
  await press(page, 'Add quota');
  await page.getByLabel('Client ids').selectOption('default');
  await submit(page, 'Save', { User: MARKUP, Produce: '2MiB', 'Request time': 50 });
  await press(row(page, MARKUP), 'Change quotas');
  await submit(page, 'Save', { Consume: '1KiB', 'Request time': '' });
  await expectRow(page, MARKUP, /, default client-id\|2 MiB\/s\|1 KiB\/s\|–\|–\|–\|$/);
  await press(row(page, MARKUP), 'Remove quotas');
  await submit(page, 'Remove', typed(MARKUP));
  await expectRow(page, MARKUP, /^$/);
  await cluster.cli(['quota', 'set', '--ip', '192.0.2.7', 'connection_creation_rate=5']);
  await page.reload();
  await expectRow(page, '192.0.2.7', /\|5\/s\|$/);
  await press(row(page, '192.0.2.7'), 'Remove quotas');
  await submit(page, 'Remove', typed('192.0.2.7'));
  await expectRow(page, '192.0.2.7', /^$/);

  await follow(page, 'Users');
  await press(row(page, MARKUP), 'Delete user');
  await submit(page, 'Delete', typed(MARKUP));
  await eventually(async () => !(await run('user list')).users.some((it) => it.user === MARKUP));
  const { err: log } = (await cluster.console()).process;
  assert(log.includes('users/set-password') && !log.includes('first secret') && !log.includes(PASSWORD));
});
