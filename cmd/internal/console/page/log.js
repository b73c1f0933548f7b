// The list of records and notes in the live view, the newest first.
import { $, control, element, data, put, clock, counted, hasSelection } from './dom.js';

const MAX_LINES = 200, MAX_CHARACTERS = 2000;

/** @typedef {{kind: 'msg' | 'note' | 'warning' | 'error', subject: string, text: string, position?: string, at: Date}} Line */

/** @type {Line[]} These lines are not drawn yet. */
let pending = [];
let received = 0, isScheduled = false;

/**
 * @param {Line['kind']} kind
 * @param {string} subject
 * @param {string} text
 * @param {string} [position]
 */
export function addLine(kind, subject, text, position) {
  if (kind === 'msg') received++;
  const shown = text.length > MAX_CHARACTERS ? `${text.slice(0, MAX_CHARACTERS)}… (${text.length} characters)` : text;
  pending.push({ kind, subject, text: shown, position, at: new Date() });
  if (pending.length > MAX_LINES) pending.shift();
  scheduleDraw();
}

export function clearLog() {
  $('log').replaceChildren();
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
    li.append(element('time', clock(line.at)));
    if (line.subject) li.append(data(line.subject, 'subject'));
    if (line.position) li.append(element('span', line.position, 'position'));
    li.append(data(line.text, 'value'));
    $('log').prepend(li);
  }
  while ($('log').childElementCount > MAX_LINES) $('log').lastChild.remove();
  pending = [];
}

$('empty').addEventListener('click', clearLog);
$('hold').addEventListener('change', scheduleDraw);
document.addEventListener('selectionchange', scheduleDraw);
