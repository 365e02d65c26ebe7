// Roles and their members.

import { card, change, changeButton, confirmByName, empty, field, format, formDialog, h, input, link, notice, page, pagedTable, textarea } from '../ui.js';
import { detail, rowButton } from './common.js';
import { aclsLink, securityPage } from './security.js';

/** @typedef {import('../ui.js').View} View */

/** @param {string} [role] Omitted for a new role. */
function addMembers(role) {
  formDialog({
    title: role ? `Add members to ${role}` : 'Create role',
    submit: role ? 'Add' : 'Create',
    onsubmit: async ({ name = role, lines }) => {
      const members = lines.split('\n').map((line) => line.trim()).filter(Boolean);
      await change(role ? 'roles/add' : 'roles/create', { role: name, members });
      return role ? `Added ${format.count(members.length, 'member')}` : `Created ${name}`;
    },
  },
  !role && field('Name', input('name', { required: true })),
  field('Members', textarea('lines', { required: Boolean(role) }), 'One user or Group:NAME per line'));
}

/** @param {string} role */
function deleteRole(role) {
  confirmByName({
    title: 'Delete role',
    submit: 'Delete',
    name: role,
    onsubmit: () => change('roles/delete', { role }).then(() => `Deleted ${role}`),
  }, 'A role can be deleted only while no ACL names it.');
}

/**
 * @param {string} role
 * @param {string} member
 */
function removeMember(role, member) {
  formDialog({
    title: 'Remove member',
    submit: 'Remove',
    danger: true,
    onsubmit: () => change('roles/remove', { role, members: [member] }).then(() => `Removed ${member}`),
  }, h('p', null, `${member} loses the grants and the denials of ${role} at once.`));
}

/** @param {any} row */
const someMembers = ({ members, count }) =>
  (count ? [members.join(', '), detail(count > members.length && `and ${format.number(count - members.length)} more`)] : null);

/** @param {View} view */
const rolesPage = (view) => securityPage(view, ['Create role', () => addMembers()], {
  label: 'Roles',
  filter: 'Filter by role or member',
  load: (range) => view.get('roles/list', range),
  empty: empty('No roles', 'A role is a set of users and groups that ACLs can name.', { icon: 'user' }),
  columns: [
    { title: 'Role', sort: 'role', cell: (row) => link(row.role, ['security', 'roles', row.role]) },
    { title: 'Members', sort: 'count', cell: someMembers },
    { title: 'Access', class: 'nowrap', cell: (row) => aclsLink(`Role:${row.role}`) },
    { title: '', cell: (row) => [rowButton('Add members', 'plus', () => addMembers(row.role)), rowButton('Delete role', 'trash', () => deleteRole(row.role))] },
  ],
});

/** @param {View} view */
function rolePage(view) {
  const { role } = view.params;
  const crumbs = [link('Security', ['security']), link('Roles', ['security', 'roles'])];
  const actions = changeButton('Add members', () => addMembers(role), { kind: 'primary', icon: 'plus' });
  return page({ title: role, subtitle: aclsLink(`Role:${role}`), crumbs, actions }, card({}, pagedTable(view, {
    label: 'Members',
    filter: 'Filter members',
    load: (range) => view.get('roles/members', { role, ...range }),
    above: (list) => list.lacks_groups_claim
      && notice('warn', 'The brokers read no groups from tokens', 'They need ', h('code', null, 'ringlog.oauth.groups.claim.name'), '.'),
    columns: [
      { title: 'Member', sort: 'member', cell: (row) => row.member },
      { title: 'Access', class: 'nowrap', cell: (row) => aclsLink(row.member) },
      { title: '', cell: (row) => rowButton('Remove member', 'trash', () => removeMember(role, row.member)) },
    ],
  })));
}

/** @type {import('../ui.js').Routes} */
export const routes = { '/security/roles': rolesPage, '/security/roles/:role': rolePage };
