// @ts-check
// A line without axes: how something went lately. A gap stays a gap.
import { svg } from './dom.js';

const [WIDTH, HEIGHT] = [300, 44];

/**
 * @param {(number | null)[]} values the last is the newest
 * @param {number} room how many there can be: a young line begins at the right
 */
export function line(values, room) {
  const most = Math.max(1, ...values.map((value) => value ?? 0));
  /** @type {[number, number][][]} */
  const pieces = [[]];
  values.forEach((value, at) => {
    const x = WIDTH - ((values.length - 1 - at) * WIDTH) / (room - 1);
    if (value === null) pieces.push([]);
    else pieces[pieces.length - 1].push([x, HEIGHT - 3 - (value / most) * (HEIGHT - 8)]);
  });
  const shapes = pieces.filter((piece) => piece.length > 1).flatMap((piece) => {
    const path = piece.map(([x, y], at) => `${at ? 'L' : 'M'}${x.toFixed(1)} ${y.toFixed(1)}`).join('');
    const [first, last] = [piece[0][0], piece[piece.length - 1][0]];
    return [
      svg('path', { class: 'area', d: `${path}L${last.toFixed(1)} ${HEIGHT}L${first.toFixed(1)} ${HEIGHT}Z` }),
      svg('path', { class: 'line', d: path }),
    ];
  });
  return svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, ...shapes);
}
