// @ts-check
// Shows the Sparkplug B metrics that the broker has decoded.
import { foreign, h } from './dom.js';
import { some, when } from './words.js';

/** @typedef {{name?: string, alias?: number, type?: string, timestamp?: number, value: unknown, quality?: unknown, is_historical?: boolean}} Metric */
/** @typedef {{timestamp?: number, seq?: number, truncated?: boolean, metrics: Metric[]}} Sparkplug */

const MAX_ROWS = 500;
const MAX_PREVIEWED = 12;
const GOOD_QUALITY = 192;

/** A 64-bit integer is raw JSON, which has no other conversion to text. @param {unknown} value */
export const jsonText = (value) => JSON.stringify(value ?? null);

/** A data message has only the changed metrics, so a position identifies nothing. @param {Metric} metric */
export const metricName = ({ name, alias }) => name || (alias === undefined ? '(unnamed)' : `(alias ${jsonText(alias)})`);

/** The value, with any reason not to take it for a good and current one. @param {Metric} metric */
function markedValue({ value, quality, is_historical: isHistorical }) {
  const marks = [quality !== undefined && quality !== GOOD_QUALITY && `quality ${jsonText(quality)}`, isHistorical && 'historical'].filter(Boolean);
  return jsonText(value) + (marks.length ? ` (${marks.join(', ')})` : '');
}

/** @param {Sparkplug} sparkplug */
export function metricsPreview({ metrics }) {
  const shown = metrics.slice(0, MAX_PREVIEWED).map((metric) => `${metricName(metric)}=${markedValue(metric)}`);
  return shown.join(', ') + (metrics.length > shown.length ? ', …' : '') || 'no metrics';
}

/** @param {Sparkplug} sparkplug */
export function metricsTable({ metrics, seq, timestamp, truncated }) {
  const rows = metrics.slice(0, MAX_ROWS).map((metric) => h('tr', null,
    h('td', null, foreign(metricName(metric))), h('td', null, foreign(markedValue(metric), 2000)), h('td', { class: 'small' }, metric.type)));
  const head = h('thead', null, h('tr', null, ['Metric', 'Value', 'Type'].map((name) => h('th', { scope: 'col' }, name))));
  return [h('div', { class: 'scroll metrics', tabindex: '0' }, h('table', null, head, h('tbody', null, rows))),
    h('p', { class: 'small' }, some(rows.length, 'metric'), seq !== undefined && `, sequence number ${jsonText(seq)}`,
      typeof timestamp === 'number' && `, device time ${when(timestamp)}`, '.', (truncated || metrics.length > rows.length) && ' The rest of the message is not shown.')];
}
