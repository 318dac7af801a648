// @ts-check
// Shows a payload: JSON with indentation, Sparkplug B as metrics, other text as it is, and binary data in hexadecimal. It always stays text.
import { ask, foreign, h, sentence } from './dom.js';
import { textBlock } from './forms.js';
import { indented } from './json.js';
import { metricsPreview, metricsTable } from './sparkplug.js';
import { size } from './words.js';

/** @typedef {import('./sparkplug.js').Sparkplug} Sparkplug */
/** `payload` is base64, and may be only the start of `size` bytes. @typedef {{payload: string, size: number, sparkplug?: Sparkplug, sparkplug_error?: string}} Carried */
/** @typedef {{kind: 'empty' | 'number' | 'JSON' | 'text' | 'binary', text: string, bytes: Uint8Array, size: number, sparkplug?: Sparkplug, sparkplugError?: string}} Payload */
/** Only a history knows the publisher. @typedef {{topic: string, qos: number, retain: boolean, clientid?: string | null, username?: string | null}} Envelope */
/** @typedef {Envelope & Carried & {publish_at: string}} Message */
/** @typedef {Envelope & {payload: Payload, at: number}} Decoded */

const MAX_DUMP = 2048;
/** A history returns whole payloads, and the page holds a hundred of them. */
const MAX_BYTES = 64 * 1024;

/** @param {Message} message @returns {Decoded} */
export function decodeMessage(message) {
  const { topic, qos, retain, clientid, username } = message;
  return { topic, qos, retain, clientid, username, payload: decode(message), at: Date.parse(message.publish_at) };
}

/** @param {Payload} payload */
export const isTruncated = (payload) => payload.size > payload.bytes.length;

/** @param {Carried} carried @returns {Payload} */
export function decode(carried) {
  const bytes = Uint8Array.from(atob(carried.payload).slice(0, MAX_BYTES), (letter) => letter.charCodeAt(0));
  const text = textOf(bytes, carried.size > bytes.length);
  const known = { bytes, size: carried.size, text: text ?? '', sparkplug: carried.sparkplug, sparkplugError: carried.sparkplug_error };
  if (text === null) return { ...known, kind: 'binary' };
  if (!text) return { ...known, kind: 'empty' };
  if (/^\s*[-+]?(\d+(\.\d*)?|\.\d+)(e[-+]?\d+)?\s*$/i.test(text) && Number.isFinite(Number(text))) return { ...known, kind: 'number' };
  try {
    JSON.parse(text);
    return { ...known, kind: 'JSON' };
  } catch {
    return { ...known, kind: 'text' };
  }
}

/** A payload that was cut may end within a character. @param {Uint8Array} bytes @param {boolean} isCut */
function textOf(bytes, isCut) {
  if (bytes.some((byte) => byte < 32 && ![9, 10, 13].includes(byte))) return null;
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: isCut });
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
const hex = (bytes) => [...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join(' ');

/** The start of a payload, for one line. @param {Payload} payload */
export function preview({ kind, text, bytes, sparkplug }) {
  if (sparkplug) return metricsPreview(sparkplug);
  return kind === 'binary' ? hex(bytes.subarray(0, 16)) : text.slice(0, 200).replace(/\s+/g, ' ');
}

/** Rows of 8 bytes fit a phone. @param {Uint8Array} bytes */
function dump(bytes) {
  return Array.from({ length: Math.ceil(bytes.length / 8) }, (_, row) => {
    const part = bytes.subarray(8 * row, 8 * row + 8);
    const letters = String.fromCharCode(...part).replace(/[^!-~]/g, '.');
    return `${(8 * row).toString(16).padStart(4, '0')} ${hex(part).padEnd(23)} ${letters}`;
  }).join('\n');
}

/** @param {Payload} payload */
export function block({ kind, text, bytes, size: whole, sparkplug, sparkplugError }) {
  if (sparkplug) return h('div', { class: 'output payload' }, metricsTable(sparkplug), h('p', { class: 'small' }, `Payload: Sparkplug B, ${size(whole)}.`));
  const shown = kind === 'binary' ? bytes.subarray(0, MAX_DUMP) : bytes;
  const body = kind === 'binary' ? dump(shown) : kind === 'JSON' ? indented(text) : text;
  return h('div', { class: 'output payload' }, sparkplugError && h('p', { class: 'warn' }, 'No metrics: ', sentence(sparkplugError)),
    kind !== 'empty' && Object.assign(textBlock(body), { tabIndex: 0 }),
    h('p', { class: 'small' }, `Payload: ${kind}, ${size(whole)}.`, whole > shown.length && ` Only the first ${size(shown.length)} are shown.`));
}

export const exactTime = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits: 3 }).format;

/** @param {Envelope} message */
export const publisher = ({ clientid, username }) => h('span', null, clientid ? foreign(clientid) : '–', username && h('small', null, ' user ', foreign(username)));

/** @param {Decoded} message */
export const showMessage = (message) => ask('Message', h('div', { class: 'stack roomy' }, h('p', null, foreign(message.topic, 1024)),
  h('p', { class: 'small' }, `${exactTime(message.at)}, QoS ${message.qos}`, message.retain && ', retained', message.clientid && [', from ', publisher(message)]),
  block(message.payload), h('div', { class: 'row' }, h('button', { autofocus: true }, 'Close'))));
