// Reads JSON as text. JSON.parse would round large numbers, and drop repeated keys.

/** Deeper levels get no more indentation, which would make the output quadratic. */
const INDENTS_MAX = 24;
/** The same for the fields that `fields` finds. */
const FIELD_DEPTH_MAX = 16;
const POINTER_CHARACTERS_MAX = 1000;

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Replaces the escapes that JSON does not require, such as `\u00fc` and `\/`. The text can be truncated.
 * @param {string} text
 */
export function readable(text) {
  if (!/^\s*["[{]/.test(text)) return text;
  return text.replace(/\\(?:ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|u[\da-f]{4}|.)/gi, (escape) => {
    const character = isJson(`"${escape}"`) ? JSON.parse(`"${escape}"`) : '\\';
    return /["\\\p{C}\p{Zl}\p{Zp}]/u.test(character) ? escape : character;
  });
}

/** @param {string} text Valid JSON. */
function tokenize(text) {
  const tokens = [];
  const start = /[\w.+-]+|\S/g;
  for (let found; (found = start.exec(text));) {
    if (found[0] === '"') {
      let end = start.lastIndex;
      while (end < text.length && text[end] !== '"') end += text[end] === '\\' ? 2 : 1;
      start.lastIndex = end + 1;
    }
    tokens.push(text.slice(found.index, start.lastIndex));
  }
  return tokens;
}

/** @param {string} token */
const opens = (token) => token === '{' || token === '[';

/** @param {string} token */
const closes = (token) => token === '}' || token === ']';

/**
 * Returns the tokens with their indentation, each with its kind unless it is punctuation.
 * @param {string} text Valid JSON.
 * @returns {{ text: string, kind?: string }[]}
 */
export function indent(text) {
  let depth = 0;
  /** @param {number} level */
  const newline = (level) => `\n${'  '.repeat(Math.min(level, INDENTS_MAX))}`;
  return tokenize(text).map((token, index, tokens) => {
    if (opens(token)) return { text: closes(tokens[index + 1]) ? token : token + newline(++depth) };
    if (closes(token)) return { text: opens(tokens[index - 1]) ? token : newline(--depth) + token };
    if (token === ',') return { text: token + newline(depth) };
    if (token === ':') return { text: ': ' };
    if (tokens[index + 1] === ':') return { text: token, kind: 'key' };
    return { text: token, kind: token[0] === '"' ? 'string' : 'literal' };
  });
}

/**
 * Returns the JSON text of each member of an object.
 * @param {string} text
 */
export function members(text) {
  /** @type {string[][]} */
  const groups = [[]];
  let depth = 0;
  for (const token of tokenize(text).slice(1, -1)) {
    depth += Number(opens(token)) - Number(closes(token));
    if (token === ',' && depth === 0) groups.push([]);
    else groups[groups.length - 1].push(token);
  }
  return new Map(groups.map(([name, , ...value]) => [JSON.parse(name), value.join('')]));
}

/**
 * Returns the JSON text of each member and element by its JSON pointer, such as `/items/0/price`. Other text has none.
 * @param {string} text
 * @param {boolean} isTruncated Only the fields that end before the last token are returned.
 */
export function fields(text, isTruncated) {
  /** @type {Map<string, string>} */
  const found = new Map();
  if (!/^\s*[[{]/.test(text) || !(isTruncated || isJson(text))) return found;
  const tokens = tokenize(text).slice(0, isTruncated ? -1 : undefined);
  /** @type {{ pointer: string | null, start: number, count: number }[]} The open objects and arrays. */
  const parents = [];
  /** @param {number} at The first token of a value. */
  const pointerOf = (at) => {
    const parent = parents.at(-1);
    if (!parent) return '';
    if (parent.pointer === null || parent.pointer.length > POINTER_CHARACTERS_MAX || parents.length > FIELD_DEPTH_MAX) return null;
    if (tokens[parent.start] === '[') return `${parent.pointer}/${parent.count++}`;
    if (tokens[at - 1] !== ':' || !isJson(tokens[at - 2])) return null;
    return `${parent.pointer}/${String(JSON.parse(tokens[at - 2])).replaceAll('~', '~0').replaceAll('/', '~1')}`;
  };
  tokens.forEach((token, at) => {
    if (token === ',' || token === ':') return;
    const value = closes(token) ? parents.pop() : { pointer: pointerOf(at), start: at, count: 0 };
    if (value && opens(token)) parents.push(value);
    else if (value?.pointer) found.set(value.pointer, tokens.slice(value.start, at + 1).join(''));
  });
  return found;
}
