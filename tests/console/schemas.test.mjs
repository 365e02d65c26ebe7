import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';

import { attempt, expectRow, follow, run, submit, typed } from './actions.mjs';
import { BINARY, launch, printed } from './cluster.mjs';
import { MARKUP, PASSWORD, cluster, eventually, press, see, test } from './harness.mjs';
import { avro, register, registry, schema } from './registry.mjs';

/** Starts a console with --login, and returns a function that logs a user in. */
async function logins(after, flags) {
  const child = launch([BINARY, 'console', '--bootstrap', cluster.bootstrap, '--login', '--listen', '127.0.0.1:0', ...flags]);
  after(() => child.stop());
  const [, origin] = await printed(child, /ringlog console: (http:\/\/[\d.:]+)\D/);
  return async (user) => ({ origin, token: (await call({ origin }, 'login', { user, password: PASSWORD })).token });
}

async function call({ origin, token }, route, parameters) {
  const headers = { Origin: origin, Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
  const response = await fetch(`${origin}/api/${route}`, { method: 'POST', headers, body: JSON.stringify(parameters) });
  return { ...await response.json(), status: response.status };
}

async function expectNoChanges(server, subject) {
  for (const route of ['register', 'set-level', 'delete']) {
    assert.equal((await call(server, `schemas/${route}`, { subject, format: 'avro', schema: '"long"', level: 'NONE' })).status, 403, route);
  }
}

const expectChanges = (page, lines) => eventually(async () =>
  assert.deepEqual(await page.locator('ins, del').evaluateAll((all) => all.map((it) => `${it.localName} ${it.textContent.trim()}`)), lines));

test('a subject is registered, checked, compared and deleted', async ({ open }) => {
  const subject = `a/b?${MARKUP}`;
  const text = (type, more) => JSON.stringify({ type: 'object', additionalProperties: false, properties: { [MARKUP]: { type }, ...more } });
  const page = await open('/schemas', { flags: (await registry()).flags });
  await press(page, 'Register schema');
  await page.getByLabel('Format').selectOption('JSON Schema');
  await attempt(page, 'Check', { Subject: subject, Schema: '{' });
  await see(page, 'error 42201');
  await submit(page, 'Register', { Schema: text('integer') });
  await see(page, 'the registry’s default');
  await press(page, 'New version');
  await attempt(page, 'Check', { Schema: text('integer', { note: {} }) });
  await see(page, 'Compatible at');
  await submit(page, 'Register');
  await see(page, 'of version 2');
  await press(page, 'New version');
  await attempt(page, 'Check', { Schema: text('string') });
  await see(page.getByRole('alert'), '<img data-injected');
  await attempt(page, 'Register');
  await see(page, 'error 409');
  await attempt(page, 'Check', { Schema: text('integer', { note: {} }) });
  await see(page, 'Compatible at');
  assert.doesNotMatch(await page.getByRole('dialog').textContent(), /error 409/);
  await submit(page, 'Cancel');

  await press(page, 'Compatibility');
  await page.getByLabel('Level').selectOption('None');
  await submit(page, 'Save');
  await see(page, 'set for this subject');
  await register(subject, 'json', text('string'));
  await page.getByLabel('Changes since').selectOption('1');
  await expectChanges(page, ['ins "note": {}']);
  await page.getByLabel('Show').selectOption('3');
  await expectChanges(page, [`del ${JSON.stringify(MARKUP)}: {"type": "integer"}`, `ins ${JSON.stringify(MARKUP)}: {"type": "string"}`]);

  await press(page, 'Delete version');
  await submit(page, 'Delete', typed(subject));
  await see(page, '2 active');
  await page.getByLabel('Show').selectOption('Version 3 (deleted)');
  await see(page, 'This version is soft-deleted');
  await press(page, 'Delete subject');
  await submit(page, 'Delete', typed(subject));
  await press(page, 'Deleted');
  await follow(page, subject);
  await press(page, 'Delete subject');
  await submit(page, 'Delete', typed(subject));
  assert(!(await schema(['list', '--deleted'])).subjects.some((it) => it.subject === subject));

  await press(page, 'Default compatibility');
  await page.getByLabel('Level').selectOption('Backward transitive');
  await submit(page, 'Save');
  assert.equal((await schema(['compatibility'])).compatibility, 'BACKWARD_TRANSITIVE');
});

test('a topic leads to its schemas and their references', async ({ open }) => {
  await run('topic create typed');
  for (const type of ['int', 'long']) await register(MARKUP, 'avro', avro('Money', [{ name: 'cents', type, doc: MARKUP }]));
  await register('typed-too-value', 'avro', '"int"');
  const page = await open('/topics/typed', { flags: (await registry()).flags });
  await follow(page, 'Schemas');
  await press(page, 'Register schema');
  await submit(page, 'Register', { Schema: avro('Pay', [{ name: 'sum', type: 'Money' }]), References: `Money=${MARKUP}:1` });
  await press(page, 'New version');
  await submit(page, 'Register', { References: `Money=${MARKUP}` });
  await see(page, 'of version 2');
  await page.getByLabel('Changes since').selectOption('1');
  await expectChanges(page, [`del reference Money=${MARKUP}:1`, `ins reference Money=${MARKUP}:2`]);
  await follow(page, MARKUP);
  await see(page.getByRole('table', { name: 'Referenced by' }), 'typed-value version 2');
  await press(page, 'Delete subject');
  await attempt(page, 'Delete', typed(MARKUP));
  await see(page, 'error 42206');
  await page.visit('/topics/typed/schemas');
  await expectRow(page, 'typed', /^typed-value\|Avro\|2\|\d+\|1$/);
});

test('a refused permanent deletion is not made as a soft one', async ({ open }) => {
  await register('needed', 'avro', avro('Needed', []));
  await register('needing', 'avro', avro('Needing', [{ name: 'it', type: 'Needed' }]), '--reference', 'Needed=needed:1');
  await schema(['delete', 'needing']);
  const page = await open('/schemas/needed', { flags: (await registry()).flags });
  for (const button of ['Delete subject', 'Delete version']) {
    await press(page, button);
    await page.getByLabel('Delete permanently').check();
    await attempt(page, 'Delete', typed('needed'));
    await see(page, 'error 42206');
    await submit(page, 'Cancel');
    assert((await schema(['list'])).subjects.some((it) => it.subject === 'needed'));
  }
});

test('a record links to its schema, by id or by GUID', async ({ open }) => {
  await run('topic create linked --partitions 1');
  const { url, flags } = await registry();
  const text = (...more) => avro('Linked', [{ name: 'first', type: 'int' }, ...more]);
  const { id } = await register('linked-value', 'avro', text());
  await register('linked-value', 'avro', text({ name: 'second', type: 'int', default: 0 }));
  await register(':.eu:linked', 'avro', text());
  const headers = { Authorization: `Basic ${btoa(`admin:${PASSWORD}`)}`, 'Confluent-Accept-Unknown-Properties': 'true' };
  const { guid } = await (await fetch(`${url}/schemas/ids/${id}`, { headers })).json();
  const values = [Buffer.of(0, 0, 0, 0, id, 14), Buffer.from(`01${guid.replaceAll('-', '')}0e`, 'hex')];
  await cluster.produce('linked', values.map((value) => ({ value_base64: value.toString('base64') })));
  const page = await open('/', { flags });
  for (const [offset, name, versions] of [[0, id, ['linked-value']], [1, guid, ['linked-value', ':.eu:linked']]]) {
    await page.visit(`/topics/linked/records?record=0-${offset}`);
    await page.getByRole('dialog').getByRole('link', { name: `avro, schema ${name}` }).click();
    await see(page.getByRole('group', { name: 'Definition' }), '"first"');
    assert.deepEqual(await page.getByRole('cell').allTextContents(), versions.map((subject) => `${subject} version 1`));
  }
  await follow(page, 'linked-value');
  await see(page, 'of version 1');
  for (const [name, error] of [['999999', 'Not found'], [encodeURIComponent(MARKUP), 'must be a number or a GUID']]) {
    await page.visit(`/schemas/ids/${name}`);
    await see(page, error);
  }
});

test('schemas of all formats are coloured, and keep their text', async ({ open }) => {
  await register('colours-avro', 'avro', avro('Row', [{ name: 'long', type: ['null', 'long'], default: null }]));
  await register('colours-json', 'json', JSON.stringify({ title: `// ${MARKUP}`, type: 'number', minimum: -1.5 }));
  await register('colours-protobuf', 'protobuf', 'syntax = "proto3"; message Row { repeated string message = 1; }');
  const page = await open('/', { flags: (await registry()).flags });
  for (const [format, kinds] of Object.entries({
    avro: { type: ['"record"', '"null"', '"long"'], string: ['"Row"', '"long"'], literal: ['null'] },
    json: { key: ['"title"', '"type"', '"minimum"'], string: [JSON.stringify(`// ${MARKUP}`)], literal: ['-1.5'] },
    protobuf: { key: ['syntax', 'message', 'repeated'], type: ['string'], string: ['"proto3"'], literal: ['1'] },
  })) {
    await page.visit(`/schemas/colours-${format}`);
    for (const [kind, texts] of Object.entries(kinds)) {
      await eventually(async () => assert.deepEqual((await page.locator(`.syntax-${kind}`).allTextContents()).sort(), texts.sort()));
    }
  }
  const lines = ['/* a "comment', '', 'message */ option x = "/*\\""; // enum', '"unclosed', '/* too'];
  const tokens = await page.evaluate(async (all) => (await import('/pages/schemas/colours.js')).colour(all, 'protobuf'), lines);
  assert.deepEqual(tokens.map((line) => line.map(({ text }) => text).join('')), lines);
  assert.deepEqual(tokens[2].map(({ kind }) => kind).filter(Boolean), ['comment', 'key', 'string', 'comment']);
});

test('a diff of schemas keeps both texts and the most common lines', async ({ open }) => {
  const page = await open('/schemas');
  await see(page, 'No schema registry');
  const texts = Array.from({ length: 31 }, (_, n) => (n + 1).toString(2).slice(1));
  const common = (a, b) => (a && b ? Math.max(common(a.slice(1), b), common(a, b.slice(1)), a[0] === b[0] && 1 + common(a.slice(1), b.slice(1))) : 0);
  const cases = [...texts.flatMap((a) => texts.map((b) => [a, b, common(a, b)])), ['a'.repeat(1500), 'b'.repeat(1500), 0]];
  assert.deepEqual(await page.evaluate(async (all) => {
    const { diff } = await import('/pages/schemas/diff.js');
    return all.map(([a, b]) => {
      const pairs = diff([...a], [...b]);
      const kept = pairs.filter((it) => a[it.before] === b[it.after]);
      return [pairs.map((it) => a[it.before]).join(''), pairs.map((it) => b[it.after]).join(''), kept.length];
    });
  }, cases), cases);
});

test('a read-only console shows schemas and changes none', async ({ open }) => {
  await register('frozen', 'protobuf', 'syntax = "proto3"; message Frozen {}');
  const server = await cluster.console({ flags: [...(await registry()).flags, '--read-only'] });
  const page = await open('/schemas/frozen', { server });
  await see(page, 'message Frozen');
  assert.deepEqual(await page.getByRole('main').getByRole('button').allTextContents(), ['Copy']);
  await expectNoChanges(server, 'frozen');
});

test('with --schema-registry-login, pages and records follow the ACLs of each user', async ({ open, after }) => {
  await run('acl add --user reader --operation read --subject public.typed-value');
  await run('topic create public.typed --partitions 1');
  const ids = {};
  for (const [subject, name] of [['public.typed-value', 'shown'], ['secret', 'hidden']]) {
    const { id } = await register(subject, 'avro', avro('Row', [{ name, type: 'int' }]));
    ids[name] = id;
    await cluster.produce('public.typed', [{ value: String.fromCharCode(0, 0, 0, 0, id, 14) }]);
  }
  const logIn = await logins(after, ['--schema-registry', (await registry()).url, '--schema-registry-login']);
  await see(await open('/topics/public.typed/records', { server: await logIn('admin') }), '{"hidden":7}');
  const server = await logIn('reader');
  const page = await open('/topics/public.typed/records', { server });
  await see(page, '{"shown":7}');
  assert.equal(await page.getByText('{"hidden":7}').count(), 0);
  for (const [path, text] of [[`ids/${ids.hidden}`, 'Not authorized'], [`ids/${ids.shown}`, '"shown"'], ['secret', 'Not authorized']]) {
    await page.visit(`/schemas/${path}`);
    await see(page, text);
  }
  await page.visit('/schemas');
  await expectRow(page, 'Avro', /^public.typed-value\|Avro\|1\|\d+\|0$/);
  await follow(page, 'public.typed-value');
  await see(page, '"shown"');
  await expectNoChanges(server, 'public.typed-value');
});

test('with only --login, the schema pages send no credentials and no changes', async ({ open, after }) => {
  const requests = new Set();
  const mock = createServer((request, response) => {
    requests.add(`${request.method} ${request.headers.authorization}`);
    response.writeHead(401, { Connection: 'close' }).end();
  });
  await once(mock.listen(0, '127.0.0.1'), 'listening');
  after(() => mock.close());
  const logIn = await logins(after, (await registry()).flags.with(1, `http://127.0.0.1:${mock.address().port}`));
  const server = await logIn('reader');
  await see((await open('/schemas', { server })).getByRole('alert'), '--schema-registry-login');
  await expectNoChanges(server, 'any');
  assert.deepEqual([...requests], ['GET undefined']);
});
