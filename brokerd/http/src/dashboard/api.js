// @ts-check
// The same API that scripts use, with the cookie of this page.

const CHANGED = 'Someone else has changed this in the meantime, or deleted it, so nothing was saved. Open it again to see the current values.';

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
 * @returns {Promise<{value: any, etag: string}>}
 */
async function request(method, path, body, reviver, headers = {}) {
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
  if (answer.ok) return { value: said, etag: answer.headers.get('etag')?.replace(/^W\/|"/g, '') ?? '' };
  if (said?.code === 'CHANGED') throw new Refused(answer.status, said.code, CHANGED);
  if (answer.status === 401 && path !== '/login') dispatchEvent(new Event('loggedout'));
  throw new Refused(answer.status, said?.code ?? '', said?.message ?? `The node answered with HTTP status ${answer.status}.`);
}

/** @param {string} method @param {string} path @param {unknown} [body] @param {(key: string, value: any) => unknown} [reviver] */
export const call = async (method, path, body, reviver) => (await request(method, path, body, reviver)).value;

/** A resource with its version, for `callIf`. @param {string} path */
export const readVersion = (path) => request('GET', path);

/**
 * Makes a change only if its resource still has the version that the user has seen.
 * @param {string | undefined} etag undefined for a new resource @param {string} method @param {string} path @param {unknown} [body]
 */
export const callIf = async (etag, method, path, body) => (await request(method, path, body, undefined, etag ? { 'if-match': `"${etag}"` } : {})).value;

/** Fails if the resource exists. @param {string} path @param {unknown} body */
export const create = (path, body) => request('PUT', path, body, undefined, { 'if-none-match': '*' });

/** @param {string} path @param {Record<string, string | number | undefined>} [query] @param {(key: string, value: any) => unknown} [reviver] */
export function get(path, query = {}, reviver) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return call('GET', text ? `${path}?${text}` : path, undefined, reviver);
}
