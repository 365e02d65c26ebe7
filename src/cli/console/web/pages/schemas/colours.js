// Syntax colours of schemas. Any text is accepted, and keeps all its characters.

/** @typedef {{ text: string, kind?: string }} Token */

/** The rest of a longer schema is plain, because each colour costs an element. */
const TOKENS_MAX = 50_000;
/** A comment, a string, a word or a number. Avro allows comments too. */
const TOKEN = /\/\/.*|\/\*[^]*?(?:\*\/|$)|"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?|-?[\w.]+(?:(?<=\d[eE])[+-]\d+)?/g;
const LITERAL = /^(-?\.?\d|(true|false|null)$)/;
const TYPE_KEYS = ['"type"', '"items"', '"values"', '"$ref"'];
const KEYWORDS = new Set(
  'syntax edition package import public weak option message enum service rpc returns stream oneof map repeated optional required group reserved extensions extend to max'.split(' '));

/**
 * Returns a function that classifies the tokens of Avro or JSON Schema, in their order.
 * @returns {(token: string, after: string) => string | undefined}
 */
function jsonKinds() {
  let key = '';
  return (token, after) => {
    if (!token.startsWith('"')) return LITERAL.test(token) ? 'literal' : undefined;
    if (!/^\s*:/.test(after)) return TYPE_KEYS.includes(key) ? 'type' : 'string';
    key = token;
    return 'key';
  };
}

/**
 * Protobuf reserves no words, so a field can be named `message`.
 * @param {string} token
 * @param {string} after
 */
function protobufKind(token, after) {
  if (/^["']/.test(token)) return 'string';
  if (LITERAL.test(token)) return 'literal';
  if (KEYWORDS.has(token) && !/^\s*=\s*-?\d/.test(after)) return 'key';
  return /^(\s+\w+\s*=\s*\d|\s*>|\s*,\s*[\w.]+\s*>)/.test(after) ? 'type' : undefined;
}

/**
 * Returns the tokens of each line.
 * @param {string[]} lines
 * @param {string} format
 */
export function colour(lines, format) {
  const source = lines.join('\n');
  const kindOf = format === 'protobuf' ? protobufKind : jsonKinds();
  /** @type {Token[][]} */
  const result = [[]];
  /** @type {(text: string, kind?: string) => void} */
  const add = (text, kind) => text.split('\n').forEach((part, index) => {
    if (index) result.push([]);
    if (part) result[result.length - 1].push({ text: part, kind });
  });
  let [end, count] = [0, 0];
  for (const { 0: token, index } of source.matchAll(TOKEN)) {
    if (++count > TOKENS_MAX) break;
    add(source.slice(end, index));
    end = index + token.length;
    add(token, token.startsWith('/') ? 'comment' : kindOf(token, source.slice(end, end + 200)));
  }
  add(source.slice(end));
  return result;
}
