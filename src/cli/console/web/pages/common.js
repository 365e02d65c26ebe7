// Parts that several pages share, among them the settings of brokers, topics and groups.

import { badge, card, change, changeButton, field, format, formDialog, h, input, link, notice, pagedTable, segmented, select } from '../ui.js';

/** @typedef {import('../ui.js').View} View */

/**
 * A badge that starts with a capital letter. The API's states are in lower case.
 * @param {string | number} text
 * @param {import('../ui.js').Tone} [tone]
 */
export const tag = (text, tone) => badge(String(text).replace(/^./, (first) => first.toUpperCase()), tone);

/** @param {string} topic */
export const topicLink = (topic) => link(topic, ['topics', topic]);

/** @param {import('../ui.js').Child} text A second line in a table cell. */
export const detail = (text) => text && h('div', { class: 'muted small' }, text);

/** @param {string[]} texts Messages of the server, which quote commands with backticks. */
export const messages = (texts) => texts.map((text) =>
  h('div', null, format.sentence(text).split('`').map((part, index) => (index % 2 ? h('code', null, part) : part))));

/** @param {{ warnings: string[] }} list */
export const incomplete = ({ warnings }) =>
  warnings.length > 0 && notice('warn', 'This list may be incomplete', messages(warnings));

/**
 * @param {string} label
 * @param {string} icon
 * @param {() => unknown} onclick
 */
export const rowButton = (label, icon, onclick) => changeButton(label, onclick, { kind: 'quiet', icon, iconOnly: true });

/**
 * Buttons that narrow a table by setting a URL parameter.
 * @param {View} view
 * @param {string} key
 * @param {string[][]} choices
 */
export function choice(view, key, choices) {
  return segmented('Show', choices, view.query[key] ?? '', (value) => {
    view.setQuery({ [key]: value, page: null });
    view.refresh();
  });
}

/**
 * One line per topic, such as `orders [0–3, 7]`.
 * @param {{ topic: string, partition: number }[]} partitions
 */
export function partitionList(partitions) {
  /** @type {Map<string, number[][]>} */
  const topics = new Map();
  for (const { topic, partition } of [...partitions].sort((a, b) => a.partition - b.partition)) {
    const runs = topics.get(topic) ?? [];
    const last = runs.at(-1);
    if (last && last.at(-1) === partition - 1) last[1] = partition;
    else topics.set(topic, [...runs, [partition]]);
  }
  const lines = [...topics.keys()].sort().map((topic) =>
    h('div', null, topicLink(topic), ' ', h('span', { class: 'muted' }, '[', topics.get(topic)?.map((run) => run.join('–')).join(', '), ']')));
  return lines.length ? lines : null;
}

/** @param {string} text */
const wrapped = (text) => h('div', { class: 'mono', style: { 'overflow-wrap': 'anywhere', 'min-width': '11ch' } },
  text.split(/(?<=\.)/).map((part) => [part, h('wbr')]));

/** @param {any} setting */
function withUnit({ name, value }) {
  if (value === '9223372036854775807' || (value === '-1' && name.startsWith('retention.'))) return 'unlimited';
  if (!(Number(value) >= 1000)) return null;
  return name.endsWith('.ms') ? format.duration(value) : name.endsWith('.bytes') && format.bytes(value);
}

/** @type {[string, number][]} */
const TIME_UNITS = [['d', 86_400_000], ['h', 3_600_000], ['min', 60_000], ['s', 1000], ['ms', 1]];
/** @type {Record<string, string>} By the last word of a setting's name. */
const UNIT_HINTS = { ms: 'A time such as 3d, 12h, 30min or 500ms.', bytes: 'A size such as 10GiB, or a number of bytes.' };

/**
 * A time in the largest unit that divides it. Other values stay as they are.
 * @param {string} name
 * @param {string | null} value
 */
function editable(name, value) {
  const ms = name.endsWith('.ms') && /^\d{1,15}$/.test(value ?? '') ? Number(value) : NaN;
  const unit = TIME_UNITS.find(([, size]) => ms % size === 0);
  return unit ? `${ms / unit[1]}${unit[0]}` : value;
}

/**
 * @param {Record<string, string>} owner
 * @param {any} setting
 */
function editSetting(owner, { name, value, documentation, source, is_sensitive: isSecret }) {
  const scopes = [[owner.broker, `Broker ${owner.broker}`], ['all', 'All brokers without a value of their own']];
  formDialog({
    title: 'Change setting',
    submit: 'Save',
    onsubmit: (values) => change('settings/change', { ...owner, ...values, name, value: values.value.trim() }).then(() => `Changed ${name}`),
  },
  field(name, input('value', { value: editable(name, value), type: isSecret && 'password' }),
    [documentation, h('div', null, UNIT_HINTS[name.split('.').at(-1)])]),
  owner.broker && field('Apply to', select('broker', scopes, { value: source === 'cluster' ? 'all' : owner.broker })));
}

/**
 * @param {Record<string, string>} owner
 * @param {any} setting
 */
function resetSetting(owner, { name, value, source }) {
  const isShared = source === 'cluster';
  formDialog({
    title: 'Reset setting',
    submit: 'Reset',
    onsubmit: () => change('settings/change', { ...(isShared ? { broker: 'all' } : owner), name }).then(() => `Reset ${name}`),
  }, h('p', null, 'The inherited value replaces ', h('code', null, name, value !== null && `=${value}`), ' at once', isShared && ', on all brokers', '.'));
}

/** @param {any} setting The ACL mode can lock users out or expose the cluster, so it is left to its command. */
const fixedBy = ({ name, is_read_only: isFixed }) => detail(isFixed ? 'Set at start' : name === 'ringlog.acl.mode' && 'Use the CLI');

/** @param {View} view Its parameters name a broker, a topic or a group. */
export function settingsCard(view) {
  return card({}, pagedTable(view, {
    label: 'Settings',
    filter: 'Filter settings',
    load: (range) => view.get('settings/list', { ...view.params, ...range }),
    columns: [
      { title: 'Setting', sort: 'name', cell: (row) => [wrapped(row.name), h('div', { class: 'muted small optional' }, row.documentation)] },
      { title: 'Value', cell: (row) => [row.is_sensitive ? tag('hidden') : wrapped(row.value || format.MISSING), detail(withUnit(row))] },
      { title: 'Source', sort: 'source', optional: true, cell: (row) => tag(row.source, row.is_own ? 'info' : 'neutral') },
      {
        title: '',
        cell: (row) => fixedBy(row) || [
          row.is_own && rowButton(`Reset ${row.name}`, 'refresh', () => resetSetting(view.params, row)),
          rowButton(`Change ${row.name}`, 'edit', () => editSetting(view.params, row)),
        ],
      },
    ],
  }));
}
