// The form that subscribes, and the list of subscriptions.
import { $, control, element, data, counted } from './dom.js';
import { answer, showWarnings } from './answers.js';
import { showCode } from './code.js';
import { disconnect, isSubscribing, on, send } from './connection.js';
import { addLine, clearLog } from './log.js';
import { addRecord, expectPage, forgetPages, showPage } from './pages.js';
import { showSchema } from './schema.js';

const FIRST_RECORDS = 20; // One click must not load a whole table.

/** @type {Map<string, HTMLElement>} */
const subs = new Map();

/** @param {string} subject */
function chip(subject) {
  if (subs.has(subject)) return;
  const li = element('li');
  const button = element('button', '×');
  button.type = 'button';
  button.setAttribute('aria-label', `Unsubscribe ${subject}`);
  button.addEventListener('click', () => send({ op: 'unsub', subject }));
  li.append(data(subject), button);
  subs.set(subject, li);
  $('subs').append(li);
}

// subscribe sends what the form shows and nothing else, so the button repeats a click on a sample.
function subscribe() {
  /** @type {import('./snippets.js').Subscription} */
  const sub = { subject: control('sub-subject').value };
  const filter = control('sub-filter').value.trim(), limit = Number(control('sub-limit').value), history = Number(control('sub-history').value);
  if (control('sub-state').checked) sub.state = true;
  else if (history) sub.history = history;
  if (limit) sub.limit = limit;
  if (filter) sub.filter = filter;
  showCode(sub);
  send({ op: 'sub', ...sub });
}

/**
 * setState keeps the options consistent: only a state has a limit, and a state overrides the history.
 * @param {boolean} wantsState
 */
function setState(wantsState) {
  control('sub-state').checked = control('sub-history').disabled = wantsState;
  if (!wantsState) control('sub-limit').value = '';
}

let isProposing = false; // After a click on a sample, the options follow the subject until the user sets one.

/** @type {Map<string, boolean>} This map says of each topic that the list has shown whether it has a state. */
export const hasState = new Map();

function proposeOptions() {
  if (!isProposing) return;
  const subject = control('sub-subject').value;
  // Records without a key are in no state.
  const wantsState = Boolean(hasState.get(subject.split('/')[1])) && subject.lastIndexOf('/') > 0;
  control('sub-history').value = wantsState ? '' : String(FIRST_RECORDS);
  control('sub-limit').value = subject.endsWith('/*') ? String(FIRST_RECORDS) : '';
  setState(wantsState);
}

/**
 * watch replaces all subscriptions by one.
 * @param {string} subject
 */
export function watch(subject) {
  disconnect();
  clearLog();
  control('hold').checked = false;
  control('sub-subject').value = subject;
  control('sub-filter').value = '';
  isProposing = true;
  proposeOptions();
  subscribe();
  showSchema(subject);
  $('h-try').focus({ preventScroll: true });
  $('try').scrollIntoView({ block: 'nearest' });
}

$('sub-subject').addEventListener('input', proposeOptions);
for (const id of ['sub-state', 'sub-history', 'sub-limit']) $(id).addEventListener('input', () => { isProposing = false; });
$('sub-state').addEventListener('input', () => setState(control('sub-state').checked));
$('sub-limit').addEventListener('input', () => { if (control('sub-limit').value) setState(true); });
$('sub').addEventListener('submit', (event) => {
  event.preventDefault();
  subscribe();
});

// erase removes what a token has brought, because it would pass for what the next one gets.
function erase() {
  disconnect();
  clearLog();
  answer('sub', '');
  showWarnings('sub', []); // They may quote records.
}

$('token').addEventListener('input', erase);

/**
 * report also replaces "subscribed" beside the button, because new records push a line out of the list.
 * @type {(kind: 'note' | 'warning' | 'error', subject: string, text: string) => void}
 */
function report(kind, subject, text) {
  addLine(kind, subject, text);
  answer('sub', `${subject}: ${text}`, kind !== 'note');
}

on('msg', (m, _, frame) => addRecord(m, frame));
on('subbed', (m) => {
  chip(m.subject);
  if (m.limit) expectPage(m.subject);
  addLine('note', m.subject, 'subscribed');
  answer('sub', `subscribed to ${m.subject}${m.next ? `: the first page${m.total ? ` of ${counted(m.total, 'row')}` : ''}` : ''}`);
});
on('live', (m) => {
  showPage(m.subject);
  addLine('note', m.subject, 'live: existing records were sent, new ones follow');
});
on('stale', (m) => report('warning', m.subject, 'stale: the list may lack recent changes'));
on('fresh', (m) => report('note', m.subject, 'the list is up to date again'));
on('gap', (m) => report('error', m.subject, `records lost: ${m.reason}`));
on('unsubbed', (m) => {
  if (subs.get(m.subject)?.contains(document.activeElement)) $('log').focus();
  subs.get(m.subject)?.remove();
  subs.delete(m.subject);
  showPage(m.subject);
  if (isSubscribing(m.subject)) {
    clearLog(); // The old records would look as if they matched the new filter.
    return;
  }
  report(m.reason === 'asked' ? 'note' : 'error', m.subject, `unsubscribed (${m.reason})`);
});
on('close', () => {
  if (subs.size) answer('sub', '');
  $('subs').replaceChildren();
  subs.clear();
  forgetPages();
});
