// @ts-check
// Numbers and times as people read them.

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });

/** @param {number | null | undefined} value */
export const count = (value) => (value === null || value === undefined ? '–' : whole.format(value));

/** A second: a tenth says something below ten. @param {number | null | undefined} value */
export const rate = (value) => (value === null || value === undefined ? '–' : (value < 10 ? tenths : whole).format(value));

/** @param {number} bytes */
export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let at = 0;
  while (bytes >= 1024 && at < units.length - 1) { bytes /= 1024; at += 1; }
  return `${(at && bytes < 10 ? tenths : whole).format(bytes)} ${units[at]}`;
}

/** The largest unit alone, as in `12 days`. @param {number} millis */
export function lasted(millis) {
  const seconds = Math.max(0, Math.round(millis / 1000));
  /** @type {[number, string][]} */
  const units = [[86400, 'day'], [3600, 'hour'], [60, 'minute'], [1, 'second']];
  const [unit, name] = units.find(([unit]) => seconds >= unit * (unit > 1 ? 1 : 0)) ?? [1, 'second'];
  const number = Math.floor(seconds / unit);
  return `${number} ${name}${number === 1 ? '' : 's'}`;
}

/** The time, and the day where it is not today. @param {number | string} at */
export function when(at) {
  const date = new Date(at);
  const time = date.toLocaleTimeString('en-GB');
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? time : `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${time.slice(0, 5)}`;
}

/** @param {number} number @param {string} one @param {string} [many] */
export const some = (number, one, many = `${one}s`) => `${whole.format(number)} ${number === 1 ? one : many}`;
