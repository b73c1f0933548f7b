// A time has its date unless it is of today. The page may stay open for days, so it adds the dates when the day ends.
import { element, put } from './dom.js';

/** @type {(at: Date) => boolean} */
export const isToday = (at) => at.toDateString() === new Date().toDateString();

/** @type {(at: Date) => string} */
export const clock = (at) => (isToday(at) ? at.toLocaleTimeString() : at.toLocaleString());

/** @type {WeakMap<Element, () => string>} */
const writers = new WeakMap();

/** @type {(at: Date, write?: (at: Date) => string) => HTMLTimeElement} */
export function timeElement(at, write = clock) {
  const time = element('time', write(at));
  time.dateTime = at.toISOString();
  writers.set(time, () => write(at));
  return time;
}

let writtenAt = new Date();
setInterval(() => {
  if (isToday(writtenAt)) return;
  writtenAt = new Date();
  for (const time of document.querySelectorAll('time')) put(time, writers.get(time)());
}, 1000);
