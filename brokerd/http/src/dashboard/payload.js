// @ts-check
// Shows a payload: JSON with indentation, other text as it is, and binary data in hexadecimal. It always stays text.
import { h } from './dom.js';
import { textBlock } from './forms.js';
import { size } from './words.js';

/** `payload` is base64, and may be only the start of `size` bytes. @typedef {{payload: string, size: number}} Carried */
/** @typedef {{kind: 'empty' | 'number' | 'JSON' | 'text' | 'binary', text: string, bytes: Uint8Array, size: number}} Payload */

const MAX_INDENT = 20;
const MAX_DUMP = 2048;

/** @param {Carried} carried @returns {Payload} */
export function decode(carried) {
  const bytes = Uint8Array.from(atob(carried.payload), (letter) => letter.charCodeAt(0));
  const text = textOf(bytes, carried.size > bytes.length);
  const known = { bytes, size: carried.size, text: text ?? '' };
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
export const preview = ({ kind, text, bytes }) => (kind === 'binary' ? hex(bytes.subarray(0, 16)) : text.slice(0, 200).replace(/\s+/g, ' '));

/** Rows of 8 bytes fit a phone. @param {Uint8Array} bytes */
function dump(bytes) {
  return Array.from({ length: Math.ceil(bytes.length / 8) }, (_, row) => {
    const part = bytes.subarray(8 * row, 8 * row + 8);
    const letters = String.fromCharCode(...part).replace(/[^!-~]/g, '.');
    return `${(8 * row).toString(16).padStart(4, '0')} ${hex(part).padEnd(23)} ${letters}`;
  }).join('\n');
}

/** Changes only the white space of valid JSON. `JSON.stringify` would also round long numbers. @param {string} json */
function indented(json) {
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

/** @param {Payload} payload */
export function block({ kind, text, bytes, size: whole }) {
  const shown = kind === 'binary' ? bytes.subarray(0, MAX_DUMP) : bytes;
  const body = kind === 'binary' ? dump(shown) : kind === 'JSON' ? indented(text) : text;
  return h('div', { class: 'output payload' }, kind !== 'empty' && textBlock(body),
    h('p', { class: 'small' }, `Payload: ${kind}, ${size(whole)}.`, whole > shown.length && ` Only the first ${size(shown.length)} are shown.`));
}
