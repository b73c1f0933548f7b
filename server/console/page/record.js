// Draws one record as its subscriber got it: time, subject, position, key, headers and value.
import { element, data, count } from './dom.js';
import { dataOf, indented } from './exact.js';
import { offsetOf } from './offsets.js';
import { isToday, timeElement } from './times.js';

/** @typedef {import('./connection.js').Message} Message */

const MAX_CHARACTERS = 2000, MAX_HEADERS = 20, MAX_HEADER_CHARACTERS = 300;

const TIME = /** @type {const} */ ({ hour: 'numeric', minute: '2-digit', second: '2-digit', fractionalSecondDigits: 3 });
const timeOfDay = new Intl.DateTimeFormat(undefined, TIME);
const dateAndTime = new Intl.DateTimeFormat(undefined, { year: 'numeric', month: 'short', day: 'numeric', ...TIME });

/** @type {(text: string, limit?: number) => string} */
const omission = (text, limit = MAX_CHARACTERS) => (text.length > limit ? `… (${count(text.length)} characters)` : '');

/** @type {(text: string, limit?: number) => string} */
export const shortened = (text, limit = MAX_CHARACTERS) => text.slice(0, limit) + omission(text, limit);

/** @type {(pos: number[], offset?: HTMLElement) => HTMLElement} */
export function positionOf([partition, epoch, seqno], offset) {
  const position = element('span', `partition ${partition}`, 'position');
  position.append(offset ?? '', ` · epoch\u00a0${epoch} · seqno\u00a0${seqno}`); // A narrow line must not break before a number.
  return position;
}

/**
 * timeOf shows Kafka's timestamp. A producer may leave it out, which gives -1, or set one that is no date.
 * @param {number | undefined} ts
 */
function timeOf(ts) {
  const at = new Date(ts);
  if (ts < 0 || Number.isNaN(at.getTime())) return element('span', ts > 0 ? 'invalid timestamp' : 'no timestamp', 'dim');
  const time = timeElement(at, () => (isToday(at) ? timeOfDay : dateAndTime).format(at));
  time.title = `Kafka's timestamp: ${time.dateTime}`;
  return time;
}

/**
 * keyOf keeps the subject's %XX for a key with bytes that cannot be shown.
 * @param {string} subject
 */
function keyOf(subject) {
  const slash = subject.indexOf('/', 1);
  if (slash < 0) return element('span', 'null', 'dim');
  const escaped = subject.slice(slash + 1);
  if (!escaped) return element('span', 'empty', 'dim');
  return data(shortened(/%(?!25|2A)/i.test(escaped) ? escaped : decodeURIComponent(escaped)), 'key');
}

/** @param {Record<string, string | {b64: string} | null>} headers */
function headersOf(headers) {
  const all = Object.entries(headers), list = element('ul', undefined, 'headers');
  for (const [name, value] of all.slice(0, MAX_HEADERS)) {
    const item = list.appendChild(element('li'));
    item.append(data(shortened(name, MAX_HEADER_CHARACTERS), 'field'), ': ');
    if (typeof value === 'string') item.append(data(shortened(value, MAX_HEADER_CHARACTERS)));
    else item.append(element('span', value ? `base64 ${shortened(value.b64, MAX_HEADER_CHARACTERS)}` : 'null', 'dim'));
  }
  if (all.length > MAX_HEADERS) list.append(element('li', `and ${count(all.length - MAX_HEADERS)} more`, 'dim'));
  return list;
}

/** @type {(m: Message, frame: string) => [string, HTMLElement]} */
function valueOf(m, frame) {
  if (m.text !== undefined) return ['text', data(shortened(m.text), 'value')];
  if (m.b64 !== undefined) return ['base64', data(shortened(m.b64), 'value')];
  if (!('data' in m)) return ['value', element('span', m.left ? 'none: the record has left the list' : 'null (tombstone)', 'value dim')];
  const json = dataOf(frame), value = element('span', undefined, 'value');
  for (const { text, isName } of indented(json.slice(0, MAX_CHARACTERS))) value.append(isName ? data(text, 'field') : text);
  value.append(omission(json));
  return ['JSON', value];
}

/**
 * @param {Message} m
 * @param {string} frame The text of m, in which numbers are exact.
 * @returns {HTMLElement[]}
 */
export function drawRecord(m, frame) {
  const parts = element('dl');
  const add = (name, content) => {
    parts.append(element('dt', name));
    parts.appendChild(element('dd')).append(content);
  };
  add('key', keyOf(m.subject));
  if (m.headers) add('headers', headersOf(m.headers));
  add(...valueOf(m, frame));
  return [timeOf(m.ts), data(m.subject, 'subject'), positionOf(m.pos, offsetOf(m.subject, m.pos)), parts];
}
