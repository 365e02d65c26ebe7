// Loads the test files into one process, so that they share the cluster and the browser.

import { readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';

import { load, runTests } from './harness.mjs';

const options = { only: { type: 'string' }, short: { type: 'boolean' } };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const all = readdirSync(import.meta.dirname).filter((file) => file.endsWith('.test.mjs'));
for (const file of positionals.length ? positionals.map((name) => `${name}.test.mjs`) : all) await load(file, values.short);
await runTests(new RegExp(values.only ?? ''));
