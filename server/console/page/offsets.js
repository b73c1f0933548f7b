// Adds Kafka's offsets to the records in the live view. A subscriber gets only positions, so the page asks the admin port.
import { $, element, hasSelection } from './dom.js';

const PAUSE = 250, PAUSE_AFTER_FAILURE = 5000, TIMEOUT = 8000;

let isAsking = false;

/**
 * offsetOf returns an empty element, which fillOffsets fills once it is in the list.
 * @type {(subject: string, pos: number[]) => HTMLElement}
 */
export function offsetOf(subject, pos) {
  const offset = element('span', '', 'offset');
  Object.assign(offset.dataset, { topic: subject.split('/')[1], at: pos.join('-') });
  return offset;
}

/** @type {(topic: string, offsets: HTMLElement[]) => Promise<void>} */
async function fill(topic, offsets) {
  const query = new URLSearchParams([['topic', topic], ...offsets.map((e) => ['at', e.dataset.at])]);
  const answer = await fetch(`/console/offsets?${query}`, { signal: AbortSignal.timeout(TIMEOUT), cache: 'no-store' });
  if (!answer.ok) throw new Error(`status ${answer.status}`);
  const numbers = await answer.json();
  if (hasSelection($('log'))) return; // A longer line would move what the user is selecting.
  for (const [i, e] of offsets.entries()) e.textContent = ` · offset ${numbers[i] ?? 'unknown'}`;
}

/** fillOffsets sends one request at a time, for the topic that has waited longest, until no record in the list lacks its offset. */
export async function fillOffsets() {
  if (isAsking || hasSelection($('log'))) return;
  const empty = /** @type {HTMLElement[]} */ ([...$('log').querySelectorAll('.offset:empty')]);
  if (empty.length === 0) return;
  isAsking = true;
  const { topic } = empty.at(-1).dataset;
  const pause = await fill(topic, empty.filter((e) => e.dataset.topic === topic)).then(() => PAUSE, () => PAUSE_AFTER_FAILURE);
  setTimeout(() => {
    isAsking = false;
    fillOffsets();
  }, pause);
}

document.addEventListener('selectionchange', fillOffsets);
