// Users, ACLs and quotas.

import {
  card, change, changeButton, checkbox, confirmByName, empty, field, fill, format, formDialog, h, href, input, link, notice,
  page, pagedTable, select, session, tabs,
} from '../ui.js';
import { detail, incomplete, rowButton, tag } from './common.js';

/** @typedef {import('../ui.js').View} View */

/** @type {Record<string, string[]>} The operations that have an effect, by resource type. */
const OPERATIONS = {
  topic: ['read', 'write', 'describe', 'create', 'delete', 'alter', 'describe-configs', 'alter-configs', 'all'],
  group: ['read', 'describe', 'delete', 'describe-configs', 'alter-configs', 'all'],
  'transactional-id': ['write', 'describe', 'all'],
  cluster: ['describe', 'create', 'alter', 'describe-configs', 'alter-configs', 'cluster-action', 'idempotent-write', 'all'],
};

/** @type {{ key: string, title: string, hint: string, show: (value: number) => string }[]} */
const QUOTAS = [
  { key: 'producer_byte_rate', title: 'Produce', hint: 'Per second, such as 10MiB', show: (value) => `${format.bytes(value)}/s` },
  { key: 'consumer_byte_rate', title: 'Consume', hint: 'Per second, such as 10MiB', show: (value) => `${format.bytes(value)}/s` },
  { key: 'request_percentage', title: 'Request time', hint: 'Percent of one thread', show: (value) => `${value}%` },
  { key: 'controller_mutation_rate', title: 'Partition changes', hint: 'Per second', show: (value) => `${value}/s` },
];
const IP_QUOTAS = [{ key: 'connection_creation_rate', title: 'Connections', hint: 'Per second', show: QUOTAS[3].show }];
const ENTITIES = [['user', 'User'], ['client-id', 'Client id']];

/**
 * @param {View} view
 * @param {[label: string, onclick: () => void]} create
 * @param {Parameters<typeof pagedTable>[1]} options
 */
export function securityPage(view, create, options) {
  const url = href(['security']);
  return page({ title: 'Security', actions: changeButton(...create, { kind: 'primary', icon: 'plus' }) },
    tabs([['Users', url], ['Roles', `${url}/roles`], ['ACLs', `${url}/acls`], ['Quotas', `${url}/quotas`]], options.label),
    card({}, pagedTable(view, options)));
}

/** @param {string} principal */
export const aclsLink = (principal) => link('Show ACLs', ['security', 'acls'], { principal });

/** @param {string} [user] Omitted for a new user. */
function editUser(user) {
  const secret = { type: 'password', required: true, autocomplete: 'new-password' };
  formDialog({
    title: user ? `Change the password of ${user}` : 'Create user',
    submit: user ? 'Save' : 'Create',
    onsubmit: async ({ name = user, password, repeated }) => {
      if (password !== repeated) throw new Error('the two passwords differ');
      await change(user ? 'users/set-password' : 'users/create', { name, password });
      return user ? 'Changed the password' : `Created ${name}`;
    },
  },
  user === session.user && notice('warn', 'This is your own user', session.login ? 'Log in again afterwards.' : 'Restart the console afterwards.'),
  !user && field('Name', input('name', { required: true })),
  field('Password', input('password', secret)),
  field('Repeat the password', input('repeated', secret)));
}

/** @param {any} row */
function deleteUser({ user: name, is_last_super: isLast }) {
  confirmByName({
    title: 'Delete user',
    submit: 'Delete',
    name,
    onsubmit: () => change('users/delete', { name }).then(() => `Deleted ${name}`),
  }, isLast
    ? notice('bad', 'This is the last super user with a password', 'Regaining access can take a broker restart.')
    : 'The user can no longer log in. Its ACLs and quotas remain.');
}

/** @param {View} view */
const usersPage = (view) => securityPage(view, ['Create user', () => editUser()], {
  label: 'Users',
  filter: 'Filter users',
  load: (range) => view.get('users/list', range),
  empty: empty('No users', 'Users log in with a password on listeners that require SASL.', { icon: 'user' }),
  columns: [
    { title: 'User', sort: 'user', cell: (row) => [row.user, ' ', row.is_super && tag('super user', 'info')] },
    { title: 'Mechanisms', optional: true, cell: (row) => row.credentials.map((/** @type {any} */ it) => tag(it.mechanism)) },
    { title: 'Access', class: 'nowrap', cell: (row) => (row.is_super ? 'Everything' : aclsLink(`User:${row.user}`)) },
    { title: '', cell: (row) => [rowButton('Change password', 'edit', () => editUser(row.user)), rowButton('Delete user', 'trash', () => deleteUser(row))] },
  ],
});

/** @param {string} [topic] */
function addAcls(topic) {
  const type = select('resource', Object.keys(OPERATIONS));
  const target = [
    field('Name', input('name', { required: true, value: topic, placeholder: '* for all' })),
    field('Match', select('pattern', [['literal', 'Exact name'], ['prefixed', 'Prefix']])),
  ];
  const [names, operations] = [h('div', { class: 'fields' }), h('div', { class: 'fields', role: 'group', 'aria-label': 'Operations' })];
  const typeField = field('Resource', type);
  const draw = () => {
    fill(names, typeField, type.value !== 'cluster' && target);
    fill(operations, OPERATIONS[type.value].map((operation) => checkbox(operation, operation)));
  };
  type.addEventListener('change', draw);
  draw();
  formDialog({
    title: 'Add ACLs',
    submit: 'Add',
    wide: true,
    onsubmit: async ({ user, permission, host, resource, name = 'kafka-cluster', pattern = 'literal', ...checked }) => {
      const common = { principal: user.trim().replace(/^(?!([A-Z][A-Za-z]*|user|group|role):)/, 'User:'), permission, host: host.trim() || '*', resource, name: name.trim(), pattern };
      const acls = Object.keys(checked).map((operation) => ({ ...common, operation }));
      if (!acls.length) throw new Error('select at least one operation');
      await change('acls/add', { acls });
      return `Added ${format.count(acls.length, 'ACL')}`;
    },
  },
  h('div', { class: 'fields' },
    field('User', input('user', { required: true, placeholder: '* for all, Role:NAME or Group:NAME' })),
    field('IP address', input('host', { placeholder: 'Any' })),
    field('Permission', select('permission', ['allow', 'deny']))),
  names,
  field('Operations', operations),
  detail('A producer needs write on its topics. A consumer needs read on its topics and its group.'));
}

/** @param {any} acl */
function removeAcl(acl) {
  confirmByName({
    title: 'Remove ACL',
    submit: 'Remove',
    name: acl.name,
    onsubmit: () => change('acls/remove', { acls: [acl] }).then(() => 'Removed the ACL'),
  }, `This ACL ${acl.permission === 'deny' ? 'denies' : 'allows'} ${acl.operation} on ${acl.resource} ${acl.name} for ${acl.principal}.`,
  acl.pattern === 'prefixed' && ' It applies to every name with this prefix.');
}

/** @param {{ mode: string | null }} list */
function modeNotice({ mode }) {
  if (mode === 'off') return notice('info', 'ACLs are off', 'Every request is allowed. To add ACLs, run ', h('code', null, 'ringlog acl mode log'), '.');
  return mode === 'log' && notice('warn', 'ACLs are not enforced', 'Denials are only audited until ', h('code', null, 'ringlog acl mode enforce'), '.');
}

/** @param {any} review What decides beside the ACLs of a principal. */
const reviewNotices = (review) => review && [
  incomplete(review),
  review.is_super
    ? notice('info', 'This is a super user', 'It may do everything, whatever these ACLs say.')
    : review.allows_without_acl && notice('info', 'Resources without any ACL are open to everyone'),
];

/**
 * A box that narrows the ACLs to those that apply to a client.
 * @param {View} view
 * @param {string} key
 * @param {string} label
 * @param {string} placeholder
 */
function clientBox(view, key, label, placeholder) {
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => {
    view.setQuery({ [key]: target.value, page: null });
    view.refresh();
  };
  return h('label', { class: 'row' }, h('span', { class: 'muted' }, label), input(key, { value: view.query[key], placeholder, onchange }));
}

/**
 * @param {View} view Its parameters may name a topic.
 * @returns {Parameters<typeof pagedTable>[1]}
 */
const aclTable = (view) => ({
  label: 'ACLs',
  filter: 'Filter by principal or name',
  controls: [clientBox(view, 'principal', 'Applying to', 'User, Group:… or Role:…'), clientBox(view, 'groups', 'In groups', 'eng; ops')],
  load: (range) => view.get('acls/list', { ...view.params, principal: view.query.principal, groups: view.query.groups, ...range }),
  above: (list) => [modeNotice(list), reviewNotices(list.review)],
  empty: empty('No ACLs', 'An ACL allows or denies a user an operation on a resource.', { icon: 'security' }),
  columns: [
    { title: 'Principal', sort: 'principal', cell: (row) => [row.principal, detail(row.through && `through ${row.through}`), detail(row.host !== '*' && `from ${row.host}`)] },
    { title: 'Operation', sort: 'operation', cell: (row) => [tag(row.permission, row.permission === 'deny' ? 'bad' : 'ok'), ' ', row.operation] },
    { title: 'Resource', sort: 'name', cell: (row) => [h('span', { class: 'muted' }, row.resource), ` ${row.name} `, row.pattern === 'prefixed' && tag('prefix')] },
    { title: '', cell: (row) => rowButton('Remove ACL', 'trash', () => removeAcl(row)) },
  ],
});

/** @param {View} view */
const aclsPage = (view) => securityPage(view, ['Add ACLs', () => addAcls()], aclTable(view));

/** @param {View} view */
export function topicAcls(view) {
  const subtitle = 'By name, by prefix or for all topics. Super users need none.';
  const actions = changeButton('Add ACLs', () => addAcls(view.params.topic), { icon: 'plus' });
  return card({ title: 'ACLs that apply to this topic', subtitle, actions }, pagedTable(view, aclTable(view)));
}

/** @param {Record<string, string | null>} entity A null name stands for the default. */
function entityName(entity) {
  return Object.entries(entity).reverse().map(([type, name]) => (name === null ? `default ${type}` : `${type} ${name}`)).join(', ');
}

/** @param {string[]} entity */
function entityFields([type, label]) {
  const name = input(type, { required: true, disabled: type !== 'user' });
  const choices = [['name', 'By name'], ['default', 'Each without a quota'], ['any', 'Any']];
  const scope = select(`${type}-scope`, choices, { value: name.disabled ? 'any' : 'name' });
  scope.addEventListener('change', () => (name.disabled = scope.value !== 'name'));
  return h('div', { class: 'fields' }, field(`${label}s`, scope), field(label, name));
}

/** @param {object} [entity] */
const quotasOf = (entity = {}) => ('ip' in entity ? IP_QUOTAS : QUOTAS);

/** @param {any} entity A stored user's name may look like a principal. */
const exactly = (entity) => (entity.user ? { ...entity, user: `User:${entity.user}` } : entity);

/** @param {any} [row] Omitted for a new entity. */
function editQuotas(row) {
  const limits = quotasOf(row?.entity).map(({ key, title, hint }) => field(title, input(key, { value: row?.values[key], placeholder: 'Not set' }), hint));
  formDialog({
    title: row ? `Quotas of ${entityName(row.entity)}` : 'Add quota',
    submit: 'Save',
    onsubmit: async (form) => {
      const parts = ENTITIES.filter(([type]) => form[`${type}-scope`] !== 'any').map(([type]) => [type, form[type]?.trim() ?? null]);
      // An added entity may exist already, and keeps its other quotas.
      const values = quotasOf(row?.entity).map(({ key }) => [key, form[key]]).filter(([, text]) => row || text);
      await change('quotas/set', { entity: row ? exactly(row.entity) : Object.fromEntries(parts), values: Object.fromEntries(values) });
      return 'Saved the quotas';
    },
  }, !row && ENTITIES.map(entityFields), h('div', { class: 'fields' }, limits), detail('Each broker applies these limits on its own.'));
}

/** @param {any} row */
function removeQuotas({ entity }) {
  const values = Object.fromEntries(quotasOf(entity).map(({ key }) => [key, '']));
  confirmByName({
    title: 'Remove quotas',
    submit: 'Remove',
    name: entity.user || entity['client-id'] || entity.ip || 'default',
    onsubmit: () => change('quotas/set', { entity: exactly(entity), values }).then(() => 'Removed the quotas'),
  }, `This removes all quotas of ${entityName(entity)}.`);
}

/** @param {View} view */
const quotasPage = (view) => securityPage(view, ['Add quota', () => editQuotas()], {
  label: 'Quotas',
  filter: 'Filter by user or client id',
  load: (range) => view.get('quotas/list', range),
  empty: empty('No quotas', 'A quota limits the traffic of a user or client id.', { icon: 'filter' }),
  columns: [
    { title: 'Applies to', cell: (row) => entityName(row.entity) },
    ...[...QUOTAS, ...IP_QUOTAS].map(({ key, title, show }) => ({
      title, sort: `values/${key}`, numeric: true, cell: (/** @type {any} */ row) => row.values[key] && show(row.values[key]),
    })),
    { title: '', cell: (row) => [rowButton('Change quotas', 'edit', () => editQuotas(row)), rowButton('Remove quotas', 'trash', () => removeQuotas(row))] },
  ],
});

/** @type {import('../ui.js').Routes} */
export const routes = { '/security': usersPage, '/security/acls': aclsPage, '/security/quotas': quotasPage };
