// The list of records and notes in the live view, the newest first.
import { $, control, element, data, put, counted, hasSelection } from './dom.js';
import { suggestFormat } from './formats.js';
import { fillOffsets } from './offsets.js';
import { drawRecord, positionOf, shortened } from './record.js';
import { timeElement } from './times.js';

const MAX_LINES = 200;
// A waiting record keeps its whole frame, and the list may be paused for long.
const MAX_PENDING_CHARACTERS = 16 << 20;

/** @typedef {{kind: string, size: number, draw: () => HTMLElement[]}} Line */

/** @type {Line[]} These lines are not drawn yet. On a busy topic, most never are. */
let pending = [];
let received = 0, isScheduled = false;

/** @param {Line} line */
function add(line) {
  pending.push(line);
  let size = pending.reduce((sum, l) => sum + l.size, 0);
  while (pending.length > MAX_LINES || (size > MAX_PENDING_CHARACTERS && pending.length > 1)) size -= pending.shift().size;
  scheduleDraw();
}

/**
 * @param {'note' | 'warning' | 'error'} kind
 * @param {string} subject
 * @param {string} text
 * @param {number[]} [position]
 */
export function addLine(kind, subject, text, position) {
  const at = new Date();
  const parts = () => [timeElement(at), subject && data(subject, 'subject'), data(shortened(text), 'value'), position && positionOf(position)];
  add({ kind, size: text.length, draw: () => parts().filter(Boolean) });
}

/**
 * @param {import('./connection.js').Message} m
 * @param {string} frame
 */
export function showRecord(m, frame) {
  received++;
  suggestFormat(m);
  add({ kind: 'msg', size: frame.length, draw: () => drawRecord(m, frame) });
}

export function clearLog() {
  $('log').replaceChildren();
  $('format-hint').hidden = true;
  pending = [];
  received = 0;
  scheduleDraw();
}

function scheduleDraw() {
  if (!isScheduled) requestAnimationFrame(draw);
  isScheduled = true;
}

function draw() {
  isScheduled = false;
  const isSelecting = hasSelection($('log'));
  put($('heard'), received ? counted(received, 'message') + (isSelecting ? ', paused while you select' : '') : '');
  if (control('hold').checked || isSelecting) return;
  for (const line of pending) {
    const li = element('li', undefined, line.kind);
    li.append(...line.draw());
    $('log').prepend(li);
  }
  while ($('log').childElementCount > MAX_LINES) $('log').lastChild.remove();
  pending = [];
  fillOffsets();
}

$('empty').addEventListener('click', clearLog);
$('hold').addEventListener('change', scheduleDraw);
document.addEventListener('selectionchange', scheduleDraw);
