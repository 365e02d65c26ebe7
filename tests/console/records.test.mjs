// The Records page.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';

import { attempt, expectRow, follow, run, submit, typed } from './actions.mjs';
import { MARKUP, cluster, eventually, press, see, test, testWithDeadBroker } from './harness.mjs';

async function createTopic(name, records, ...flags) {
  await cluster.cli(['topic', 'create', name, ...flags]);
  if (records.length) await cluster.produce(name, records);
  return `/topics/${name}`;
}

const numbered = (length, record) => Array.from({ length }, (_, index) => record(index));
const consume = (topic) => cluster.cli(['consume', topic, '--exit-at-end', '--json']);
const type = (scope, label, text) => scope.getByLabel(label, { exact: true }).fill(text);

function seeKeys(page, keys) {
  return eventually(async () => assert.deepEqual(await page.locator('td.record-key').allTextContents(), keys));
}

async function downloaded(page, scope) {
  const [file] = await Promise.all([page.waitForEvent('download'), press(scope, 'Download')]);
  return readFileSync(await file.path(), 'utf8');
}

/** Exports the listed records, and returns the file's name and lines. */
async function exported(page, format) {
  await page.getByLabel('Format').selectOption(format);
  const [file, text] = await Promise.all([page.waitForEvent('download'), downloaded(page, page)]);
  return { name: file.suggestedFilename(), lines: text.trim().split(/\r?\n/) };
}

/** The records without what differs between copies. */
async function contents(topic) {
  const kept = (name, value) => (['topic', 'offset', 'timestamp_ms'].includes(name) ? undefined : value);
  return (await consume(topic)).trim().split('\n').map((line) => JSON.parse(line, kept));
}

async function openAgain(page, offset) {
  await press(page, String(offset));
  await press(page, 'Produce again');
  await see(page, `A copy of offset ${offset}`);
}

/** Starts a registry in which all values have schema 1: an Avro record with one long. */
async function registryFlags(after, field) {
  const schema = JSON.stringify({ type: 'record', name: 'Order', fields: [{ name: field, type: 'long' }] });
  const registry = createServer((request, response) => {
    const isKnown = /\/ids\/1\?|-value\/versions\/latest$/.test(request.url);
    response.writeHead(isKnown ? 200 : 404).end(JSON.stringify(isKnown ? { id: 1, schema } : { error_code: 40401 }));
  }).listen(0, '127.0.0.1');
  after(() => registry.close());
  await once(registry, 'listening');
  return ['--schema-registry', `http://127.0.0.1:${registry.address().port}`];
}

test('records are paged newest first, and searched by every condition', async ({ open }) => {
  const start = Date.now() - 100_000;
  const records = numbered(70, (n) => ({
    partition: n % 2, timestamp_ms: start + n, key: `k${n}`, value: { n, note: `Note-${n}.` }, headers: [['trace', `t${n}`]],
  }));
  const path = await createTopic('records-search', records, '--partitions', 2);
  const page = await open(path);
  const keys = records.map(({ key }) => key).reverse();
  await seeKeys(page, keys.slice(0, 50));
  await press(page, 'Load more');
  await seeKeys(page, keys);
  await see(page, /^Complete$/);
  await press(page, 'Filters');
  for (const [label, text, found] of [
    ['Exact key', 'k7', ['k7']],
    ['Text in key, value or headers', 'Note-8.', ['k8']],
    ['Regular expression', 'Note-1[12]', ['k12', 'k11']],
    ['JSON fields', '/n=9', ['k9']],
    ['JSON fields', '/n >= 67\n/n != 68', ['k69', 'k67']],
    ['Headers', 'trace=t3', ['k3']],
    ['Since', new Date(start + 68).toISOString(), ['k69', 'k68']],
  ]) {
    await type(page, label, text);
    await press(page, 'Search');
    await seeKeys(page, found);
    await type(page, label, '');
  }
  assert.match(page.url(), /records-search\?since=[^&]+$/);
  await page.visit(`${path}?text=NOTE-6&ignore_case=on&partitions=1&from=33&order=oldest`);
  await seeKeys(page, ['k67', 'k69']);
  assert.deepEqual(await page.locator('mark').allTextContents(), ['Note-6', 'Note-6']);
  await page.visit(`${path}?key=absent`);
  await see(page, 'No record matches');
  await page.visit(`${path}?regex=(`);
  await see(page, 'unclosed group');
  await press(page, 'Clear');
  await seeKeys(page, keys.slice(0, 50));
  await page.visit('/topics/records-absent/records');
  await see(page, 'Not found');
  assert.doesNotMatch(await cluster.cli(['topic', 'list']), /records-absent/);
});

test('record data stays exact and stays text, in exports too', async ({ open }) => {
  const large = `${'x '.repeat(50_000)}the end`;
  const path = await createTopic('records-data', [
    { key: MARKUP, value: `${MARKUP}\u202e\x1b`, headers: [[MARKUP, MARKUP]] },
    { key: 'json', value: '{"id":9007199254740993,"id":1.10,"a":[],"s":"\\",{"}' },
    { key: 'binary', value_base64: '/wBB' },
    { key: 'large', value: large },
    { key: '=1+1', value: 'a;@b\n"c"' },
  ]);
  const page = await open(`${path}?order=oldest&record=0-0`);
  const value = page.getByRole('region', { name: 'Value' });
  const show = async (key) => {
    await press(page, 'Close');
    await page.getByRole('cell', { name: key, exact: true }).click();
    return value.locator('pre').textContent();
  };
  await see(value, `${MARKUP}\\u{202e}\\u{1b}`);
  assert.deepEqual(await page.getByRole('dialog').getByRole('cell').allTextContents(), [MARKUP, MARKUP]);
  assert.equal(await show('json'), '{\n  "id": 9007199254740993,\n  "id": 1.10,\n  "a": [],\n  "s": "\\",{"\n}');
  await press(value, 'Hex');
  await see(value, '7b 22 69 64');
  assert.match(await show('binary'), /^00000000 {2}ff 00 41 +\.\.A$/);
  assert.equal(await show('large'), large);
  assert.equal(await downloaded(page, value), large);
  await press(page, 'Close');

  await press(page, 'Export');
  assert.equal(await downloaded(page, page), await consume('records-data'));
  await press(page, 'Export');
  await page.getByLabel('Format').selectOption('CSV');
  const rows = (await downloaded(page, page)).trimEnd().split('\r\n');
  assert.equal(rows.length, 6);
  assert.match(rows[3], /,"\/wBB"$/);
  assert.match(rows[5], /^"records-data",0,4,\d+,"'=1\+1","a;'@b\\n""c""",/);
});

test('fields are chosen as columns, which stay through a reload, a search and a tail', async ({ open }) => {
  const path = await createTopic('records-columns', [
    { key: 'exact', value: `{"id":9007199254740993,"a/b":{"c":${JSON.stringify(MARKUP)}},"items":[{"n":1},{"n":[2, 3]}]}` },
    { key: 'sparse', value: { id: null } },
    { key: 'plain', value: '{"id":1' },
    { key: 'long', value: { id: 4, filler: 'x'.repeat(5000), 'a/b': { c: 'late' } } },
  ], '--partitions', 1);
  const page = await open(`${path}?order=oldest`);
  const seeFields = (rows) => eventually(async () => assert.deepEqual(await page.locator('td.record-field').allTextContents(), rows.flat()));
  await see(page, '4 records');
  await press(page, 'Columns');
  assert.deepEqual(await page.getByRole('dialog').locator('.checkbox').allTextContents(), ['/id', '/a~1b/c', '/items/0/n', '/items']);
  for (const name of ['/id', '/a~1b/c']) await page.getByLabel(name).check();
  await submit(page, 'Apply', { 'Another field': 'items/1/n' });
  const rows = [['9007199254740993', MARKUP, '[2,3]'], ['null', '–', '–'], ['–', '–', '–'], ['4', 'late', '–']];
  await seeFields(rows);
  await page.reload();
  await seeFields(rows);
  await type(page, 'Exact key', 'long');
  await press(page, 'Search');
  await seeFields([rows[3]]);
  await press(page, 'Live tail');
  await see(page, 'Waiting for records');
  await press(page, 'Columns');
  await page.getByLabel('/a~1b/c').uncheck();
  await submit(page, 'Apply');
  await cluster.produce('records-columns', [{ key: 'long', value: { id: 5 } }]);
  await expectRow(page, 'long', /\|long\|5\|–\|\{"id":5\}\|/);
});

test('produced records appear in the tail, which is bounded and reports what it skipped', async ({ open }) => {
  const page = await open(await createTopic('records-tail', []));
  await see(page, 'This topic has no records');
  await page.clock.install();
  await press(page, 'Live tail');
  await see(page, 'Waiting for records');
  const tick = (text) => eventually(() => page.clock.fastForward(1000).then(() => page.getByText(text).first().isVisible()));
  const dialog = page.getByRole('dialog');
  await press(page, 'Produce');
  await type(dialog, 'Key', 'first');
  await type(dialog, 'Value', 'two\nlines');
  await type(dialog, 'Headers', 'oops');
  await press(dialog, 'Produce');
  await see(dialog, 'is not name=value');
  await type(dialog, 'Headers', 'a=b=c');
  await press(dialog, 'Produce');
  await see(page, 'at offset 0');
  await press(page, 'Produce');
  await dialog.getByLabel('Value format').selectOption('Null (tombstone)');
  await press(dialog, 'Produce');
  await tick('2 records');
  await seeKeys(page, ['null', 'first']);
  const [first, second] = (await consume('records-tail')).trim().split('\n').map((line) => JSON.parse(line));
  assert.deepEqual([first.value, first.headers, second.value], ['two\nlines', [['a', 'b=c']], null]);

  for (let round = 0; round < 5; round += 1) {
    await cluster.produce('records-tail', numbered(1000, (n) => ({ value: `round ${round} record ${n}` })));
    await tick(`round ${round} record 999`);
  }
  await see(page, 'skipped to keep up');
  await see(page, 'older rows removed');
  assert.equal(await page.locator('tbody tr').count(), 1000);
});

test('deleted records leave the list, whoever deletes them', async ({ open }) => {
  const fill = () => cluster.produce('records-deleted', numbered(4, (n) => ({ key: `k${n}`, value: 'v' })));
  const path = await createTopic('records-deleted', [], '--partitions', 1);
  await fill();
  const page = await open(path);
  await seeKeys(page, ['k3', 'k2', 'k1', 'k0']);
  await run('topic trim records-deleted --before 1');
  await seeKeys(page, ['k3', 'k2', 'k1']);
  await see(page, '3 records');
  await press(page, 'Delete records');
  await page.getByLabel('Range').selectOption('latest');
  await attempt(page, 'Preview');
  await submit(page, 'Delete 3 records', typed('records-deleted'));
  await see(page, 'This topic has no records');
  await fill();
  await press(page, 'Search');
  await see(page, '4 records');
  await run('topic delete records-deleted');
  await see(page, 'Not found');
});

test('a tail follows a recreated topic from its start, and exports what it lists', async ({ open }) => {
  const named = (word, count) => numbered(count, (n) => ({ key: `${word}${n}`, value: word }));
  const page = await open(`${await createTopic('records-recreated', [], '--partitions', 1)}?tail=true`);
  await see(page, 'Waiting for records');
  await cluster.produce('records-recreated', named('old', 20));
  await see(page, '20 records');
  await press(page, 'Pause');
  await press(page, 'Export');
  await run('topic delete records-recreated');
  await createTopic('records-recreated', named('new', 25), '--partitions', 1);
  await press(page, 'Download');
  await see(page.getByRole('dialog'), 'deleted and created again');
  await press(page, 'Cancel');
  await press(page, 'Resume');
  const keys = named('new', 25).map(({ key }) => key).reverse();
  await seeKeys(page, keys);
  await see(page, 'The topic was deleted and created again');
  await press(page, 'Export');
  assert.deepEqual((await exported(page, 'JSON Lines')).lines.map((line) => JSON.parse(line).key), keys);
});

test('a CSV export has the chosen columns, keeps text as text, and says when it is partial', async ({ open }) => {
  const value = `{"filler":"${'x'.repeat(5000)}","id":9007199254740993,"price":-1.50,"note":"=1+1","zip":"00501"}`;
  const path = await createTopic('records-csv', [{ key: '12e3', value }, ...numbered(59, () => ({ value: 'plain' }))], '--partitions', 1);
  const page = await open(`${path}?${new URLSearchParams({ order: 'oldest', columns: '/id\n/price\n/note\n/zip\n=A1' })}`);
  await see(page, 'More available');
  await press(page, 'Export');
  await see(page, 'This export is partial');
  const { name, lines } = await exported(page, 'CSV');
  assert.deepEqual([name, lines.length], ['records-csv.partial.csv', 51]);
  assert.equal(lines[0], `topic,partition,offset,timestamp_ms,key,"/id","/price","/note","/zip","'=A1",value,headers,key_base64,value_base64`);
  assert.deepEqual(lines[1].split(',').slice(4, 10), [`"'12e3"`, `"'9007199254740993"`, '-1.50', `"'=1+1"`, `"'00501"`, '']);
  assert.match(lines[2], /\d,,,,,,,"plain",,,$/);
  await press(page, 'Load more');
  await see(page, /^Complete$/);
  await press(page, 'Export');
  const whole = await exported(page, 'CSV');
  assert.deepEqual([whole.name, whole.lines.length], ['records-csv.csv', 61]);
});

test('the summary of a search counts each offset of all pages once', async ({ open }) => {
  const records = numbered(360, (n) => ({ partition: n % 2, value: n % 3 ? 'plain' : { n } }));
  const page = await open(`${await createTopic('records-summary', records, '--partitions', 2)}?fields=/n>=0`);
  for (const count of [50, 100]) {
    await see(page, `${count} records`);
    await press(page, 'Load more');
  }
  await see(page, '120 records');
  await see(page, /^360 offsets in .* · 240 values are not JSON$/);
});

test('Back closes a record, and then returns to the previous search', async ({ open }) => {
  await createTopic('records-back', numbered(60, (n) => ({ key: `k${n}`, value: `v${n}` })), '--partitions', 1);
  const page = await open('/topics?filter=records-back');
  const search = async (text) => {
    await type(page, 'Text in key, value or headers', text);
    await press(page, 'Search');
  };
  const seeDrawers = (count) => eventually(async () => assert.equal(await page.getByRole('dialog').count(), count));
  await follow(page, 'records-back');
  await search('v42');
  await seeKeys(page, ['k42']);
  await search('v');
  await press(page, 'Load more');
  await press(page, '3');
  await page.goBack();
  await seeDrawers(0);
  assert.equal(await page.locator('tbody tr').count(), 60, 'the loaded pages stay');
  await page.goForward();
  await see(page.getByRole('dialog'), 'v3');
  await press(page, 'Close');
  await press(page, '4');
  await page.keyboard.press('Escape');
  await seeDrawers(0);
  await page.goBack();
  await seeKeys(page, ['k42']);
  assert.equal(await page.getByRole('searchbox').inputValue(), 'v42');
  await page.goBack();
  await see(page, '50 records');
});

test('Since and Until take a time from the table, in the local zone', async ({ open }) => {
  const start = Date.now() - 100_000;
  const path = await createTopic('records-times', numbered(4, (n) => ({ timestamp_ms: start + n, key: `k${n}`, value: 'v' })));
  const page = await open(`${path}?order=oldest`, { timezoneId: 'America/St_Johns' });
  await see(page, '4 records');
  const times = await page.locator('td.record-time').allTextContents();
  await press(page, 'Filters');
  await type(page, 'Since', `${times[1]}\t`);
  await type(page, 'Until', times[3]);
  await press(page, 'Search');
  await seeKeys(page, ['k1', 'k2']);
  await seeKeys(await open(new URL(page.url()).hash.slice(1), { timezoneId: 'Asia/Tokyo' }), ['k1', 'k2']);
});

test('a reader cannot produce, and can stop and continue a throttled search', async ({ open, after }) => {
  const path = await createTopic('public-records', numbered(300, (n) => ({ key: `k${n}`, value: 'x'.repeat(30_000) })));
  const page = await open(`${path}?from=299`, { user: 'reader' });
  await seeKeys(page, ['k299']);
  await press(page, 'Produce');
  await press(page.getByRole('dialog'), 'Produce');
  await see(page.getByRole('dialog'), /authoriz/i);

  const lift = () => cluster.cli(['quota', 'unset', '--user', 'reader']);
  after(lift);
  await cluster.cli(['quota', 'set', '--user', 'reader', 'consumer_byte_rate=1000']);
  await page.visit(`${path}?text=x&order=oldest`);
  await page.getByRole('progressbar', { name: 'Progress' }).waitFor();
  await press(page, 'Stop');
  await see(page, 'Stopped');
  await lift();
  await press(page, 'Continue');
  await see(page, 'More available');
  await seeKeys(page, numbered(await page.locator('tbody tr').count(), (n) => `k${n}`));
});

test('a read-only console decodes Avro, and shows what it cannot decode', async ({ open, after }) => {
  const flags = await registryFlags(after, 'id');
  const records = [1, 2].map((id) => ({ key: `k${id}`, value_base64: Buffer.of(0, 0, 0, 0, id, 14).toString('base64') }));
  const path = await createTopic('records-avro', records);
  const page = await open(path, { flags: ['--read-only', ...flags] });
  await see(page, '{"id":7}');
  await see(page, 'not decoded');
  assert.equal(await page.getByRole('button', { name: 'Produce' }).count(), 0);
  await page.visit(`${path}?fields=/id=7&record=0-0`);
  await see(page, 'Partition 0, offset 1:');
  await seeKeys(page, ['k1']);
  await see(page.getByRole('dialog'), 'Avro');
  await press(page, 'Close');
  await page.getByRole('link', { name: 'Search the stored bytes' }).click();
  await see(page, 'the value has a schema id');
  await see(page, 'Incomplete');
});

test('escaped text is found, and shown as text', async ({ open }) => {
  const value = String.raw`{"name": "M\u00fcller \ud83d\ude00", "b": "\u003cb data-injected>\u0022\u202e\\u00fc"}`;
  const path = await createTopic('records-escapes', [{ key: 'k', value }, { value: 'Müller' }]);
  const page = await open(`${path}?text=Müller&fields=/name!=x`);
  await see(page, '1 value is not JSON');
  await page.locator('mark', { hasText: 'Müller' }).click();
  const viewer = page.getByRole('region', { name: 'Value' });
  await see(viewer, String.raw`"Müller 😀", "b": "<b data-injected>\u0022\u202e\\u00fc"`);
  await press(viewer, 'Text');
  await see(viewer, value);
});

test('a record that is produced again keeps the bytes that were not edited', async ({ open }) => {
  const headers = [[MARKUP, MARKUP], ['a=b', 'two\nlines'], ['n', null], ['n', '(null)'], ['', { base64: '/wA=' }]];
  const originals = [
    { partition: 1, key: `${MARKUP}\n`, value: `\ufeff${MARKUP}\r\n`, headers },
    { partition: 1, key: '', value: null },
    { partition: 1, key: null, value_base64: Buffer.alloc(5000, 0xfe).toString('base64') },
  ];
  const page = await open(await createTopic('records-again', originals, '--partitions', 2));
  for (const offset of originals.keys()) {
    await openAgain(page, offset);
    await submit(page, 'Produce');
    await see(page, `${offset + 4} records`);
  }
  await openAgain(page, 0);
  const dialog = page.getByRole('dialog');
  const lines = (await dialog.getByLabel('Headers').inputValue()).split('\n');
  await type(dialog, 'Key', 'aw==');
  assert.equal(await dialog.getByLabel('Partition').inputValue(), '');
  await submit(page, 'Produce', { Headers: [...lines.slice(1), 'retry=1'].join('\n'), Value: 'a\nb', Partition: 1 });
  const edited = { ...originals[0], key: 'k', value: 'a\r\nb', headers: [...headers.slice(1), ['retry', '1']] };
  assert.deepEqual(await contents('records-again'), [...originals, ...originals, edited]);
});

test('typed JSON is encoded with the schema, and plain text gets a warning', async ({ open, after }) => {
  const path = await createTopic('records-encoded', []);
  const flags = await registryFlags(after, MARKUP);
  const { origin, token } = await cluster.console({ user: 'nobody', flags });
  for (const route of ['schemas', 'produce']) {
    const headers = { Origin: origin, Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
    const body = JSON.stringify({ topic: 'records-encoded', value: '{}' });
    const { status } = await fetch(`${origin}/api/records/${route}`, { method: 'POST', headers, body });
    assert.equal(status, 403, 'the schema of a hidden topic stays hidden');
  }
  const page = await open(path, { flags });
  const json = (value) => JSON.stringify({ [MARKUP]: value });
  await press(page, 'Produce');
  await attempt(page, 'Produce', { Key: MARKUP, Value: json('seven') });
  await see(page, `/${MARKUP}: expected a 64-bit integer`);
  await submit(page, 'Produce', { Value: json(7) });
  await openAgain(page, 0);
  assert.equal(await page.getByRole('textbox', { name: 'Value', exact: true }).inputValue(), json(7));
  await submit(page, 'Produce', { Value: json(8) });

  const withoutRegistry = await open(`${path}?text=7`);
  await see(withoutRegistry, 'only their bytes were searched');
  await see(withoutRegistry, 'May be incomplete');
  await press(withoutRegistry, 'Produce');
  await see(withoutRegistry, 'A recent record has a schema id');

  await press(page, 'Produce');
  await page.getByLabel('Value format').selectOption('Text');
  await see(page, 'plain text may break consumers');
  await submit(page, 'Produce', { Value: 'text' });
  const written = (await contents('records-encoded')).map(({ key, value }) => [key, value]);
  assert.deepEqual(written, [[MARKUP, '\0\0\0\0\x01\x0e'], [MARKUP, '\0\0\0\0\x01\x10'], [null, 'text']]);
});

testWithDeadBroker('an offline partition is a gap beside the other records', async ({ open, prepared }) => {
  const page = await open(prepared);
  await see(page, 'Some offsets were not examined');
  await see(page, 'Incomplete');
  await see(page, '2 records');
}, () => createTopic('records-gap', numbered(3, (partition) => ({ partition, value: 'v' })), '--partitions', 3, '--replication-factor', 1));
