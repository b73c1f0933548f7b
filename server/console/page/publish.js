// The form that publishes a record.
import { $, control } from './dom.js';
import { answer } from './answers.js';
import { on, send } from './connection.js';
import { addLine } from './log.js';

// headersOf reads "name: value" lines.
function headersOf(text) {
  const headers = Object.create(null); // A header may have the name __proto__.
  for (const l of text.split('\n')) {
    if (!l.trim()) continue;
    const i = l.indexOf(':');
    if (i < 1) throw new Error(`a header must be "name: value", not ${JSON.stringify(l)}`);
    const name = l.slice(0, i).trim();
    if (name in headers) throw new Error(`the header ${JSON.stringify(name)} is there twice, but a publish has one value for each name`);
    headers[name] = l.slice(i + 1).trim();
  }
  return headers;
}

/** @type {{mid: string, attempts: number[]} | undefined} The form keeps this until it is acknowledged or changed. */
let unconfirmed;

const newMid = () => [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, '0')).join('');

// The answer may come before the second click of a double click, or before a held key repeats.
$('pub').querySelector('button').addEventListener('click', (event) => { if (event.detail > 1) event.preventDefault(); });
$('pub').addEventListener('keydown', (event) => {
  if (event.repeat && event.key === 'Enter' && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
});
$('pub').addEventListener('input', () => { unconfirmed = undefined; });

$('pub').addEventListener('submit', (event) => {
  event.preventDefault();
  const form = control('pub-form').value, value = control('pub-value').value;
  // The op waits only for Kafka, because a node refuses the ack "replicated" for a topic that it does not read.
  const op = { op: 'pub', subject: control('pub-subject').value };
  try {
    if (form === 'data') {
      JSON.parse(value); // throws if it is not JSON
      op.text = value; // unchanged: JSON.stringify would round its numbers
    } else if (form !== 'null') op[form] = value;
    const headers = headersOf(control('pub-headers').value);
    if (Object.keys(headers).length) op.headers = headers;
  } catch (err) {
    const why = `not sent: ${form === 'data' && err instanceof SyntaxError ? `the value is not JSON (${err.message}); choose text to send it as it is` : err.message}`;
    addLine('error', op.subject, why);
    answer('pub', why, true);
    return;
  }
  unconfirmed ??= { mid: newMid(), attempts: [] };
  send({ ...op, ...unconfirmed });
});

$('pub-form').addEventListener('input', () => { control('pub-value').disabled = control('pub-form').value === 'null'; });

on('acked', (m, asked) => {
  if (asked?.mid === unconfirmed?.mid) unconfirmed = undefined;
  const text = `published${m.duplicate ? ', a duplicate' : ''}: partition ${m.partition}, offset ${m.offset}`;
  addLine('note', asked?.subject ?? '', text, m.pos);
  answer('pub', text);
});
