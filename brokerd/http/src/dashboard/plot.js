// @ts-check
// A chart with a scale on its y axis. A missing value leaves a gap.
import { h, svg } from './dom.js';

/** @typedef {(number | null)[]} Line */

export const [WIDTH, HEIGHT] = [720, 100];

/**
 * Round bounds around the values, whose middle is round too.
 * @param {number} low @param {number} high @param {number} base 1024 for bytes, otherwise 1000
 */
function bounds(low, high, base) {
  const span = high - low || Math.abs(high) / 10 || 1;
  const unit = base ** Math.max(0, Math.floor(Math.log(span) / Math.log(base)));
  const power = unit * 10 ** Math.floor(Math.log10(span / 2 / unit));
  const step = [1, 2, 3, 4, 5, 10, 20].map((factor) => factor * power).find((step) => (Math.floor(low / step) + 2) * step >= high) ?? span;
  const bottom = Math.floor(low / step) * step;
  return [bottom, bottom + 2 * step];
}

/** @param {Line} values @param {(value: number) => number} y @param {number[]} [positions] */
function path(values, y, positions) {
  return values.map((value, at) => {
    if (value === null) return '';
    const place = `${((positions?.[at] ?? (at + 0.5) / values.length) * WIDTH).toFixed(1)} ${y(value).toFixed(1)}`;
    // The short stroke shows a value without neighbours.
    return (values[at - 1] ?? null) === null ? `M${place}h1.5` : `L${place}`;
  }).join('');
}

/**
 * @param {Line[]} lines
 * @param {{label: string, say: (value: number) => string, isFromZero?: boolean, base?: number, behind?: Element[], positions?: number[]}} options
 * `positions` places the values on the x axis, from 0 to 1. Without it, they are evenly spaced.
 */
export function plot(lines, { label, say, isFromZero = true, base = 1000, behind = [], positions }) {
  const known = lines.flat().filter((value) => value !== null);
  const [bottom, top] = isFromZero ? bounds(0, Math.max(2, ...known), base) : bounds(Math.min(...known), Math.max(...known), base);
  const y = (/** @type {number} */ value) => HEIGHT * (1 - (value - bottom) / (top - bottom)) || 0;
  const grid = svg('path', { class: 'grid', d: [0, HEIGHT / 2, HEIGHT].map((at) => `M0 ${at}H${WIDTH}`).join('') });
  const paths = lines.map((line, at) => svg('path', { class: `line c${at}`, d: path(line, y, positions) }));
  return h('div', { class: 'plot' },
    h('div', { class: 'scale small' }, [top, (top + bottom) / 2, bottom].map((value) => h('span', null, say(value)))),
    svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label }, ...behind, grid, ...paths));
}
