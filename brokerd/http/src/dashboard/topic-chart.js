// @ts-check
// The chart of one number in the messages of a topic, with a menu of all their numbers.
import { foreign, h } from './dom.js';
import { MAX_FIELDS, numberOf } from './fields.js';
import { plot } from './plot.js';
import { some, when } from './words.js';

/** @typedef {import('./fields.js').Reading} Reading */

/** Drops the noise of binary fractions. @param {number} value */
const say = (value) => String(Number(value.toPrecision(14)));

export function topicChart() {
  const select = /** @type {HTMLSelectElement} */ (h('select', { onchange: draw }));
  const [menu, figure] = [h('label', null, 'Number to chart', select), h('div')];
  const element = h('div', { class: 'output topic-chart', hidden: true }, menu, figure);
  /** Only grows, so that an open menu does not change under the pointer. @type {Set<string>} */
  const paths = new Set();
  /** @type {Reading[]} */
  let readings = [];

  function draw() {
    const points = readings.flatMap(({ at, fields }) => {
      const value = numberOf(fields.get(select.value));
      return value === null ? [] : [{ at, value }];
    }).sort((a, b) => a.at - b.at);
    if (points.length < 2) return figure.replaceChildren(h('p', { class: 'small' }, 'The chart begins with the second value.'));
    const [values, first, last] = [points.map(({ value }) => value), points[0].at, points[points.length - 1].at];
    const label = `${some(values.length, 'value')} from ${say(Math.min(...values))} to ${say(Math.max(...values))}`;
    const positions = last > first ? points.map(({ at }) => (at - first) / (last - first)) : undefined;
    const drawing = plot([values], { label, say, isFromZero: false, positions });
    drawing.append(h('div', { class: 'axis small' }, h('span', null, when(first)), h('span', null, when(last))));
    figure.replaceChildren(drawing);
  }

  /** @param {Reading[]} latest */
  function update(latest) {
    readings = latest;
    for (const { fields } of [...readings].reverse()) {
      for (const [path, text] of fields) {
        if (paths.has(path) || paths.size === MAX_FIELDS || numberOf(text) === null) continue;
        paths.add(path);
        select.append(h('option', { value: path }, foreign(path || '(whole payload)').textContent));
      }
    }
    element.hidden = paths.size === 0;
    menu.hidden = paths.size === 1 && paths.has('');
    draw();
  }

  return { element, update };
}
