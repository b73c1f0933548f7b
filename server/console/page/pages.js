// Passes the records of subscriptions to the log, those of a first page in the order of their keys.
import { showRecord } from './log.js';

/** @typedef {import('./connection.js').Message} Message */

const MAX_HELD = 2000; // A page has at most 1,000 records, but changes may arrive among them.

/** @type {Map<string, [Message, string][]>} The records of each subject's first page wait here until it is live. */
const pages = new Map();

// A page arrives in the order of positions, so its records wait until they can be shown in that of their keys.
function holdForPage(m, frame) {
  const pattern = [...pages.keys()].find((subject) => subject.endsWith('/*') && m.subject.startsWith(subject.slice(0, -1)));
  pages.get(pattern)?.push([m, frame]);
  if (pages.get(pattern)?.length >= MAX_HELD) showPage(pattern);
  return pattern !== undefined;
}

// keyOf returns a text that sorts as the bytes of a subject's key do.
const keyOf = (subject) => encodeURIComponent(subject).replace(/%(?:25)?([0-9A-F]{2})/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

// showPage adds the last key first, because new lines go to the top.
export function showPage(subject) {
  const records = (pages.get(subject) ?? []).map(([m, frame]) => ({ key: keyOf(m.subject), m, frame }));
  pages.delete(subject);
  records.sort((a, b) => Number(a.key < b.key) - Number(a.key > b.key));
  for (const { m, frame } of records) showRecord(m, frame);
}

/** @param {string} subject */
export function expectPage(subject) {
  pages.set(subject, []);
}

export function forgetPages() {
  pages.clear();
}

/**
 * @param {Message} m
 * @param {string} frame The text of m, in which numbers are exact.
 */
export function addRecord(m, frame) {
  if (!holdForPage(m, frame)) showRecord(m, frame);
}
