// A schema registry that checks the cluster's users and ACLs.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';

import { BINARY, PASSWORD, cluster, launch, printed } from './cluster.mjs';

let started;

async function start() {
  const [, url] = await printed(cluster.spawn(['registry', 'serve', '--listen', '127.0.0.1:0', '--login']), /ringlog registry: (\S+)\s/);
  const file = `${cluster.directory}/registry-auth`;
  writeFileSync(file, `admin:${PASSWORD}`);
  return { url, flags: ['--schema-registry', url, '--schema-registry-auth-file', file] };
}

/** @returns {Promise<{ url: string, flags: string[] }>} The flags have the admin's credentials. */
export const registry = () => (started ??= start());

/**
 * Runs `ringlog schema` as the admin, and returns its document.
 * @param {(string | number)[]} args
 */
export async function schema(args, input = '') {
  const child = launch([BINARY, 'schema', ...args, '--json', ...(await registry()).flags]);
  child.stdin.end(input);
  assert.equal((await child.closed)[0], 0, child.err);
  return JSON.parse(child.out);
}

/** @type {(name: string, fields: object[]) => string} */
export const avro = (name, fields) => JSON.stringify({ type: 'record', name, fields });

/** @type {(subject: string, format: string, text: string, ...flags: string[]) => Promise<{ id: number }>} */
export const register = (subject, format, text, ...flags) => schema(['register', subject, '-', '--format', format, ...flags], text);
