// @ts-check
// The values inside a payload, and how they change from message to message. It draws nothing.
import { leaves } from './json.js';
import { isTruncated, preview } from './payload.js';
import { jsonText, metricName } from './sparkplug.js';

/** @typedef {import('./payload.js').Payload} Payload */
/** The text of each value, by its path. The empty path is the whole payload. @typedef {Map<string, string>} Fields */
/** @typedef {import('./payload.js').Decoded & {fields: Fields}} Reading */
/** @typedef {{path: string, before?: string, after?: string}} Change */

export const MAX_FIELDS = 1024;
/** The scale of a chart would overflow. */
const MAX_NUMBER = 1e300;

/** @param {Payload} payload @returns {Generator<[string, string]>} */
function* entries(payload) {
  const { kind, text, sparkplug } = payload;
  if (sparkplug) for (const metric of sparkplug.metrics) yield* leaves(jsonText(metric.value), metricName(metric));
  else if (kind === 'JSON' || (isTruncated(payload) && /^\s*[[{]/.test(text))) yield* leaves(text, '');
  else yield ['', kind === 'binary' ? `hex ${preview(payload)}` : text.trim() || '(empty)'];
}

/** @param {Payload} payload @returns {Fields} */
export function fieldsOf(payload) {
  const fields = new Map();
  for (const [path, text] of entries(payload)) if (fields.set(path, text).size === MAX_FIELDS) break;
  return fields;
}

/** Many devices put their numbers in quotes. @param {string | undefined} text */
export function numberOf(text) {
  const number = Number(text?.match(/^("?)([-+.\de]+)\1$/i)?.[2]);
  return Math.abs(number) < MAX_NUMBER ? number : null;
}

/** With its sign, or null unless both values are numbers. @param {Change} change */
export function difference({ before = '', after = '' }) {
  const [from, to] = [numberOf(before), numberOf(after)];
  if (from === null || to === null) return null;
  const digits = [before, after].map((text) => text.replaceAll('"', ''));
  const delta = digits.every((text) => /^-?\d+$/.test(text)) ? BigInt(digits[1]) - BigInt(digits[0]) : Number((to - from).toPrecision(6));
  return `${delta > 0 ? '+' : ''}${delta}`;
}

/** What each message has changed. @param {Reading[]} readings the oldest first @returns {Change[][]} */
export function changes(readings) {
  /** @type {Fields} */
  const known = new Map();
  return readings.map(({ payload, fields }) => {
    const changed = [...fields].map(([path, after]) => ({ path, before: known.get(path), after })).filter((it) => it.before !== it.after);
    // Sparkplug leaves out unchanged metrics, and a truncated payload may go on with any field.
    const isPartial = payload.sparkplug || payload.sparkplugError || isTruncated(payload) || fields.size === MAX_FIELDS;
    const removed = isPartial ? [] : [...known].filter(([path]) => !fields.has(path)).map(([path, before]) => ({ path, before }));
    for (const { path } of removed) known.delete(path);
    for (const { path, after } of changed) known.set(path, after);
    return [...changed, ...removed];
  });
}
