// The subjects of the schema registry, their versions, the subjects of a topic, and the schema of a record.

import {
  badge, button, card, changeButton, empty, field, format, h, link, navigate, notice, page, pagedTable, select, session, stat, stats,
  table, toast,
} from '../ui.js';
import { choice } from './common.js';
import { changeLevel, deleteSchema, levelName, registerSchema } from './schemas/dialogs.js';
import { FORMATS, differences, lines, source } from './schemas/text.js';
import { topicPage } from './topics.js';

/** @typedef {import('../ui.js').View} View */
/** @typedef {Awaited<ReturnType<typeof loadSubject>>} Subject */

/** Schemas rarely change, and each row costs a request to the registry. */
const POLL_MS = 30_000;

/** @type {typeof changeButton} */
const schemaButton = (...args) => (session.schema_changes ? changeButton(...args) : null);

/** @param {{ subject: string, version: number }} target */
const versionLink = ({ subject, version }) =>
  h('div', null, link(subject, ['schemas', subject], { version }), h('span', { class: 'muted nowrap' }, ` version ${version}`));

/** @param {import('./schemas/text.js').Schema} schema */
const copyButton = (schema) =>
  button('Copy', () => navigator.clipboard.writeText(lines(schema).join('\n')).then(() => toast('Copied')), { icon: 'copy' });

/** @type {import('../table.js').TableOptions & { everyMs: number }} */
const SUBJECTS = {
  label: 'Subjects',
  everyMs: POLL_MS,
  onrow: (row) => navigate(['schemas', row.subject]),
  columns: [
    { title: 'Subject', cell: (row) => link(row.subject, ['schemas', row.subject]) },
    { title: 'Format', cell: ({ latest }) => latest && badge(FORMATS[latest.format] ?? latest.format) },
    { title: 'Version', numeric: true, cell: ({ latest }) => latest?.version },
    { title: 'Schema id', numeric: true, optional: true, cell: ({ latest }) => latest?.id },
    { title: 'References', numeric: true, optional: true, cell: ({ latest }) => latest?.references.length },
  ],
};

/** @param {View} view */
function listPage(view) {
  if (!session.schema_registry) {
    const [start, flag] = ['ringlog start --console --registry', '--schema-registry URL'].map((text) => h('code', { class: 'nowrap' }, text));
    return page({ title: 'Schemas' }, card({}, empty('No schema registry', ['Run ', start, ', or start the console with ', flag, '.'], { icon: 'schemas' })));
  }
  const actions = [
    schemaButton('Default compatibility', () => changeLevel(), { icon: 'edit' }),
    schemaButton('Register schema', () => registerSchema(), { kind: 'primary', icon: 'plus' }),
  ];
  const subtitle = !session.schema_changes && !session.read_only && 'Changes need a console that runs with --schema-registry-login.';
  return page({ title: 'Schemas', subtitle, actions }, card({}, pagedTable(view, {
    ...SUBJECTS,
    filter: 'Filter subjects',
    controls: choice(view, 'show', [['', 'Active'], ['deleted', 'Deleted']]),
    load: (range) => view.get('schemas/list', { deleted: view.query.show === 'deleted', ...range }),
    get empty() {
      if (view.query.show === 'deleted') return empty('No soft-deleted subjects', null, { icon: 'trash' });
      return empty('No subjects', 'Subjects appear here if you have permission to see them.', { icon: 'schemas' });
    },
  })));
}

/** @param {View} view */
function topicSchemas(view) {
  const { topic } = view.params;
  const action = schemaButton('Register schema', () => registerSchema(`${topic}-value`), { icon: 'plus' });
  return topicPage(view, 'Schemas', card({ title: 'Key and value schemas' }, pagedTable(view, {
    ...SUBJECTS,
    load: (range) => view.get('schemas/list', { topic, ...range }),
    empty: empty('No schemas', `You can see no subject named ${topic}-key or ${topic}-value.`, { icon: 'schemas', action }),
  })));
}

/** @param {View} view */
async function loadSubject(view) {
  const { subject } = view.params;
  /** @type {{ version: number, deleted: boolean }[]} */
  const versions = await view.get('schemas/versions', { subject });
  const active = versions.filter((it) => !it.deleted);
  const { version = (active[0] ?? versions[0])?.version, compare } = view.query;
  const [schema, other, referrers, level] = await Promise.all([
    view.get('schemas/get', { subject, version }),
    compare && view.get('schemas/get', { subject, version: compare }),
    view.get('schemas/referenced-by', { subject, version }),
    view.get('schemas/level', { subject }),
  ]);
  return { subject, versions, active, schema, other, referrers, level };
}

/**
 * @param {View} view
 * @param {Subject} data
 */
function versionCard(view, { subject, versions, active, schema, other }) {
  const { version } = schema;
  const deleted = !active.some((it) => it.version === version);
  const choices = versions.map((it) => [String(it.version), `Version ${it.version}${it.deleted ? ' (deleted)' : ''}`]);
  /** @param {{ target: HTMLSelectElement }} event */
  const onchange = ({ target }) => {
    view.setQuery({ version, [target.name]: target.value });
    view.refresh();
  };
  return card({},
    h('div', { class: 'toolbar schema-versions' },
      field('Show', select('version', choices, { value: version, onchange })),
      versions.length > 1 && field('Changes since', select('compare', [['', 'No comparison'], ...choices], { value: other?.version, onchange })),
      h('div', { class: 'row' },
        copyButton(schema),
        schemaButton('Delete version', () => deleteSchema(subject, { version, deleted, isLast: versions.length === 1 }), { icon: 'trash' }))),
    deleted && notice('warn', 'This version is soft-deleted', 'Its records stay readable. New versions are not compared with it.'),
    other ? differences(other, schema) : source(schema));
}

/** @param {import('./schemas/text.js').Schema} schema */
const referencesCard = ({ references }) => references.length > 0 && card({ title: 'References' }, table({
  label: 'References',
  columns: [{ title: 'Name', cell: (row) => h('code', null, row.name) }, { title: 'Subject', cell: versionLink }],
}, references));

/** @param {Subject} data */
function referenceCards({ schema, referrers: { rows, total } }) {
  return [
    referencesCard(schema),
    total > 0 && card({ title: 'Referenced by', subtitle: total > rows.length && `The first ${rows.length} of ${format.number(total)} schemas` }, table({
      label: 'Referenced by',
      columns: [{ title: 'Subject', cell: (row) => row.versions.map(versionLink) }, { title: 'Schema id', numeric: true, cell: (row) => row.id }],
    }, rows)),
  ];
}

/** @param {View} view */
function subjectPage(view) {
  const { subject } = view.params;
  const load = () => loadSubject(view);
  const actions = [
    schemaButton('New version', async () => registerSchema(subject, (await load()).schema), { kind: 'primary', icon: 'plus' }),
    schemaButton('Compatibility', () => changeLevel(subject), { icon: 'edit' }),
    schemaButton('Delete subject', async () => deleteSchema(subject, { deleted: !(await load()).active.length }), { kind: 'danger', icon: 'trash' }),
  ];
  return page({ title: subject, crumbs: [link('Schemas', ['schemas'])], actions }, view.live(load, (data) => {
    const { schema, active, level: { compatibility, inherited } } = data;
    return [
      stats(
        stat('Format', FORMATS[schema.format] ?? schema.format),
        stat('Latest version', active[0]?.version ?? format.MISSING, { detail: `${format.number(active.length)} active` }),
        stat('Schema id', schema.id, { detail: `of version ${schema.version}` }),
        compatibility && stat('Compatibility', levelName(compatibility), { detail: inherited ? 'the registry’s default' : 'set for this subject' })),
      versionCard(view, data),
      referenceCards(data),
    ];
  }, POLL_MS));
}

/**
 * A record names its schema by an id, which any number of subjects can have.
 * @param {View} view
 */
function idPage(view) {
  return page({ title: `Schema ${view.params.id}`, crumbs: [link('Schemas', ['schemas'])] }, view.live(() => view.get('schemas/by-id', { ...view.params, subject: view.query.subject }), (schema) => {
    const { rows, total } = schema.versions;
    return [
      card({ title: FORMATS[schema.format] ?? schema.format, actions: copyButton(schema) }, source(schema)),
      total > 0 && card({ title: 'Registered as', subtitle: total > rows.length && `The first ${rows.length} of ${format.number(total)} versions` },
        table({ label: 'Registered as', columns: [{ title: 'Subject', cell: versionLink }] }, rows)),
      referencesCard(schema),
    ];
  }, POLL_MS));
}

/** @type {import('../ui.js').Routes} */
export const routes = {
  '/schemas': listPage,
  '/schemas/:subject': subjectPage,
  '/schemas/ids/:id': idPage,
  '/topics/:topic/schemas': topicSchemas,
};
