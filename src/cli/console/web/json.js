// Reads JSON as text. JSON.parse would round large numbers, and drop repeated keys.

/** Deeper levels get no more indentation, which would make the output quadratic. */
const INDENTS_MAX = 24;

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
