// Loads the test files into one process, so that they share the cluster and the browser.

import { readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';

import { runTests } from './harness.mjs';

const options = { only: { type: 'string' }, speed: { type: 'string' } };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const all = readdirSync(import.meta.dirname).filter((file) => file.endsWith('.test.mjs'));
for (const file of positionals.length ? positionals.map((name) => `${name}.test.mjs`) : all) await import(`./${file}`);
await runTests(new RegExp(values.only ?? ''), values.speed);
