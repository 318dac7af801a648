// @ts-check
// The same API that scripts use, with the cookie of this page.

/** What the API refused, with its reason. */
export class Refused extends Error {
  /** @param {number} status @param {string} code @param {string} message */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/**
 * @param {string} method @param {string} path @param {unknown} [body]
 * @param {(key: string, value: any) => unknown} [reviver] for `JSON.parse`
 * @param {Record<string, string>} [headers]
 * @returns {Promise<any>}
 */
export async function call(method, path, body, reviver, headers = {}) {
  const sent = body === undefined ? { headers } : { body: JSON.stringify(body), headers: { ...headers, 'content-type': 'application/json' } };
  let answer;
  try {
    answer = await fetch(`/api/v5${path}`, { method, ...sent });
  } catch {
    throw new Refused(0, 'UNREACHABLE', 'This node does not answer. Check whether it is running and whether you can reach it.');
  }
  const text = await answer.text();
  /** @type {any} */
  let said = null;
  try { said = text ? JSON.parse(text, reviver) : null; } catch { said = { message: text.slice(0, 200) }; }
  if (answer.ok) return said;
  if (answer.status === 401 && path !== '/login') dispatchEvent(new Event('loggedout'));
  throw new Refused(answer.status, said?.code ?? '', said?.message ?? `The node answered with HTTP status ${answer.status}.`);
}

/** @param {string} path @param {Record<string, string | number | undefined>} [query] @param {(key: string, value: any) => unknown} [reviver] */
export function get(path, query = {}, reviver) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return call('GET', text ? `${path}?${text}` : path, undefined, reviver);
}
