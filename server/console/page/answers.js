// Shows the result of an op next to its button, where new records do not push it away.
import { $, put, textList } from './dom.js';

const warningLists = new Map(['sub', 'pub'].map((op) => [op, textList($(`${op}-warnings`))]));

/**
 * @param {string | undefined} op
 * @param {string} text
 * @param {boolean} [hasFailed]
 */
export function answer(op, text, hasFailed = false) {
  const out = $(`${op}-answer`);
  if (!out) return;
  put(out, text);
  out.classList.toggle('bad', hasFailed);
}

/**
 * @param {string | undefined} op
 * @param {string[]} warnings
 */
export function showWarnings(op, warnings) {
  warningLists.get(op)?.(warnings);
}
