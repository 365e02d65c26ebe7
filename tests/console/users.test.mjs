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

test('a role gets members, and an access review lists what the authorizer applies', async ({ open }) => {
  const page = await open('/security/roles');
  await press(page, 'Create role');
  await attempt(page, 'Create', { Name: 'audit', Members: 'Role:other' });
  await see(page, 'roles contain only users and groups');
  await submit(page, 'Create', { Members: `nobody\n Group:${MARKUP} \n` });
  await press(page, 'Create role');
  await attempt(page, 'Create', { Name: 'audit' });
  await see(page, 'already exists');
  await submit(page, 'Cancel');
  await press(row(page, 'audit'), 'Add members');
  await submit(page, 'Add', { Members: 'User:carol' });
  await page.getByRole('searchbox').fill('carol');
  await expectRow(page, 'audit', /^audit\|User:carol\s*and 2 more\|/);
  await run('acl add --principal Role:audit --operation read --topic review-role');
  await run('acl add --user nobody2 --operation read --topic review-other');
  await run('acl add --user * --deny --operation write --topic review-all');

  const expectAcls = (...principals) => eventually(async () =>
    assert.deepEqual(await row(page, 'review-').locator('td:first-child').allTextContents(), principals));
  const enter = async (label, text) => {
    await page.getByLabel(label).fill(text);
    await page.keyboard.press('Enter');
  };
  await follow(page, 'Users');
  await row(page, 'nobody').getByRole('link', { name: 'Show ACLs' }).click();
  await expectAcls('Role:auditthrough User:nobody', 'User:*');
  await enter('Applying to', 'dave');
  await expectAcls('User:*');
  await enter('In groups', 'ops; eng');
  await run('role add audit Group:eng');
  await expectAcls('Role:auditthrough Group:eng', 'User:*');
  await enter('Applying to', 'admin');
  await see(page, 'This is a super user');

  await follow(page, 'Roles');
  await follow(page, 'audit');
  await see(page, 'The brokers read no groups');
  await press(row(page, MARKUP), 'Remove member');
  await submit(page, 'Remove');
  await eventually(async () => assert.deepEqual((await run('role list audit')).roles[0].members, ['Group:eng', 'User:carol', 'User:nobody']));
  await follow(page, 'Roles');
  await press(row(page, 'audit'), 'Delete role');
  await attempt(page, 'Delete', typed('audit'));
  await see(page, 'ACLs name Role:audit');
  await run('acl remove --all --topic review-role --topic review-other --topic review-all');
  await submit(page, 'Delete');
  await expectRow(page, 'audit', /^$/);
});

test('a quota for User:bob limits bob, and one that is stored under that name can be removed', async ({ open }) => {
  const users = async () => (await run('quota list')).quotas.map(({ entity }) => entity.user).filter((user) => user?.endsWith('bob'));
  await run('quota set --user User:User:bob producer_byte_rate=1MB');
  const page = await open('/security/quotas');
  await press(page, 'Add quota');
  for (const [User, message] of [['Role:ops', 'is not a user'], ['User:*', 'have no wildcard']]) {
    await attempt(page, 'Save', { User, Produce: '2MiB' });
    await see(page, message);
  }
  await submit(page, 'Save', { User: 'User:bob ' });
  await eventually(async () => assert.deepEqual(await users(), ['User:bob', 'bob']));
  await press(row(page, 'user User:bob'), 'Remove quotas');
  await submit(page, 'Remove', typed('User:bob'));
  await eventually(async () => assert.deepEqual(await users(), ['bob']));
  await run('quota unset --user User:bob');
});
