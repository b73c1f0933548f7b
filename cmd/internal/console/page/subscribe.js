// The form that subscribes, and the list of subscriptions.
import { $, control, element, data, counted } from './dom.js';
import { answer, showWarnings } from './answers.js';
import { showCode } from './code.js';
import { disconnect, isSubscribing, on, send } from './connection.js';
import { addLine, clearLog } from './log.js';
import { onLogout } from './login.js';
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

/** @param {boolean} staysWithinPage Whether a subscription with a limit gets only the changes of its page. */
function subscribe(staysWithinPage) {
  /** @type {import('./snippets.js').Subscription} */
  const sub = { subject: control('sub-subject').value };
  const filter = control('sub-filter').value.trim(), limit = Number(control('sub-limit').value), history = Number(control('sub-history').value);
  if (limit) control('sub-state').checked = true; // Only a state has pages.
  if (control('sub-state').checked) sub.state = true;
  else if (history) sub.history = history;
  if (limit) sub.limit = limit;
  if (filter) sub.filter = filter;
  showCode(sub);
  send({ op: 'sub', ...sub, ...(limit && staysWithinPage ? { within: true } : {}) });
}

/**
 * watch replaces all subscriptions by one.
 * @param {string} subject
 * @param {boolean} hasState
 */
export function watch(subject, hasState) {
  const wantsState = hasState && subject.lastIndexOf('/') > 0; // Records without a key are in no state.
  disconnect();
  clearLog();
  control('hold').checked = false;
  control('sub-subject').value = subject;
  control('sub-filter').value = '';
  control('sub-state').checked = wantsState;
  control('sub-history').value = wantsState ? '' : String(FIRST_RECORDS);
  control('sub-limit').value = wantsState && subject.endsWith('/*') ? String(FIRST_RECORDS) : '';
  subscribe(false);
  showSchema(subject);
  $('h-try').focus({ preventScroll: true });
  $('try').scrollIntoView({ block: 'nearest' });
}

$('sub').addEventListener('submit', (event) => {
  event.preventDefault();
  subscribe(true);
});

// erase removes what a token has brought, because it would pass for what the next one gets.
function erase() {
  disconnect();
  clearLog();
  answer('sub', '');
  showWarnings('sub', []); // They may quote records.
}

$('token').addEventListener('input', erase);
onLogout(() => {
  erase();
  control('token').value = '';
});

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
on('stale', (m) => addLine('warning', m.subject, 'stale: the list may lack recent changes'));
on('fresh', (m) => addLine('note', m.subject, 'the list is up to date again'));
on('gap', (m) => addLine('error', m.subject, `records lost: ${m.reason}`));
on('unsubbed', (m) => {
  if (subs.get(m.subject)?.contains(document.activeElement)) $('log').focus();
  subs.get(m.subject)?.remove();
  subs.delete(m.subject);
  showPage(m.subject);
  if (isSubscribing(m.subject)) {
    clearLog(); // The old records would look as if they matched the new filter.
    return;
  }
  addLine('note', m.subject, `unsubscribed (${m.reason})`);
  answer('sub', `unsubscribed from ${m.subject}`);
});
on('close', () => {
  if (subs.size) answer('sub', '');
  $('subs').replaceChildren();
  subs.clear();
  forgetPages();
});
