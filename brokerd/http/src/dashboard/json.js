// @ts-check
// Reads and formats JSON as text, because `JSON.parse` rounds 64-bit integers.

const MAX_INDENT = 20;
/** Deeper values are left out: the paths would take far more memory than the JSON. */
const MAX_PATH_LENGTH = 1024;

/** Changes only the white space of valid JSON. @param {string} json */
export function indented(json) {
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') {
      depth += 1;
      return token + line();
    }
    if (token === '}' || token === ']') {
      depth -= 1;
      return line() + token;
    }
    return token === ',' ? `,${line()}` : token === ':' ? ': ' : token.trim();
  });
}

/** A reviver that keeps the digits of a 64-bit integer, if the browser can. @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
export function exactIntegers(_, value, context) {
  const { rawJSON } = /** @type {{rawJSON?: (text: string) => unknown}} */ (JSON);
  return rawJSON && context?.source && Number.isInteger(value) && !Number.isSafeInteger(value) ? rawJSON(context.source) : value;
}

/** An odd key keeps its quotes, so that `a.b` differs from `["a.b"]`. @param {string} parent @param {string | number} key an index, or a key in quotes */
function pathTo(parent, key) {
  const word = String(key).match(/^"([\p{L}_][\p{L}\d_-]*)"$/u)?.[1];
  return word ? `${parent}${parent && '.'}${word}` : `${parent}[${key}]`;
}

/**
 * The path and the text of each value that contains no other. Of truncated JSON, it yields the complete values.
 * @param {string} json @param {string} root the start of every path
 * @returns {Generator<[string, string]>}
 */
export function* leaves(json, root) {
  /** The open arrays and objects. An object that awaits a key has none. @type {{path: string, key: string | number | null}[]} */
  const open = [];
  for (const match of json.matchAll(/\s*("(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[\w.+-]+)/gy)) {
    const [token, parent] = [match[1], open.at(-1)];
    if (token === ':') continue;
    if (token === '}' || token === ']') open.pop();
    else if (parent && token === ',') parent.key = typeof parent.key === 'number' ? parent.key + 1 : null;
    else if (parent?.key === null) parent.key = token;
    else {
      const path = parent ? pathTo(parent.path, parent.key).slice(0, MAX_PATH_LENGTH) : root;
      const isCut = parent && match.index + match[0].length === json.length;
      if (token === '{' || token === '[') open.push({ path, key: token === '[' ? 0 : null });
      else if (!isCut && path.length < MAX_PATH_LENGTH) yield [path, token];
    }
  }
}
