// A client of this node, to try a subscription or a publish: the protocol of docs/protocol.md over the admin
// port's own WebSocket. It does not reconnect by itself.
import { $, element, data, put, clock, counted } from './dom.js';
import { dataOf } from './exact.js';

const LINES = 200, SHOWN = 2000; // lines of the list, characters of a value
let socket = null, welcome = null, id = 0, received = 0;
const waiting = new Map(); // id of an op -> what was asked
const subs = new Map(); // subject -> its chip
const pages = new Map(); // subject -> the records of its first page, until live
let lines = []; // to be added with the next frame of the screen

// state shows the state of the connection: idle until it is needed, off after a failure.
function state(text, how = '') {
  put($('wire'), text);
  $('wire').className = `pill ${how}`;
}

// answer shows the result of an op next to its button, where new records do not push it away.
function answer(op, text, bad) {
  const out = $(`${op}-answer`);
  if (!out) return;
  put(out, text);
  out.classList.toggle('bad', Boolean(bad));
}

// addLine adds a line to the list, which keeps the last LINES.
function addLine(kind, subject, text, meta) {
  if (lines.length === 0) requestAnimationFrame(draw);
  lines.push({ kind, subject, text: text.length > SHOWN ? `${text.slice(0, SHOWN)}… (${text.length} characters)` : text, meta, at: clock() });
  if (lines.length > LINES) lines.splice(0, lines.length - LINES);
}

function draw() {
  put($('heard'), counted(received, 'message'));
  if (!$('hold').checked) {
    for (const l of lines) {
      const li = element('li', undefined, l.kind);
      li.append(element('time', l.at));
      if (l.subject) li.append(data(l.subject, 'subject'));
      if (l.meta) li.append(element('span', l.meta, 'dim'));
      li.append(data(l.text, 'value'));
      $('log').prepend(li);
    }
    while ($('log').childElementCount > LINES) $('log').lastChild.remove();
  }
  lines = [];
}

// connected resolves with the open socket.
function connected() {
  if (socket && welcome) return welcome;
  state('connecting…', 'idle');
  const ws = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${location.host}/console/ws`, 'tidewire.v1.json');
  socket = ws;
  welcome = new Promise((resolve, reject) => {
    ws.onmessage = (event) => {
      const m = JSON.parse(event.data);
      if (m.op === 'welcome') {
        state(`connected to ${m.node}`);
        resolve(ws);
      }
      receive(m, event.data);
    };
    ws.onclose = (event) => {
      reject(new Error('the node refused the connection'));
      state('not connected', event.wasClean ? 'idle' : 'off');
      addLine('error', '', `connection closed${event.code === 1006 ? '' : ` (${event.code} ${event.reason})`}: subscribe again to continue`);
      for (const chip of subs.values()) chip.remove();
      subs.clear();
      pages.clear();
      answer('sub', ''); // the subscription has ended
      for (const op of waiting.values()) answer(op.op, 'no answer: the connection ended', true);
      waiting.clear();
      socket = welcome = null;
    };
  });
  welcome.catch(() => {}); // onclose shows the reason
  return welcome;
}

async function send(op) {
  answer(op.op, '…');
  try {
    const ws = await connected();
    op.id = ++id;
    waiting.set(op.id, op);
    ws.send(JSON.stringify(op));
  } catch (err) {
    addLine('error', '', err.message);
    answer(op.op, err.message, true);
  }
}

const valueOf = (m, frame) => ('data' in m ? dataOf(frame) : m.text ?? (m.b64 !== undefined ? `(bytes) ${m.b64}` : m.left ? '(left the list)' : m.null ? '(null)' : ''));

function showRecord(m, frame) {
  addLine('msg', m.subject, valueOf(m, frame) + (m.headers ? `  ${JSON.stringify(m.headers)}` : ''), `[${m.pos.join(', ')}]`);
}

// A page arrives in the order of positions, so its records wait until they can be shown in that of their keys.
function holdForPage(m, frame) {
  const pattern = [...pages.keys()].find((subject) => subject.endsWith('/*') && m.subject.startsWith(subject.slice(0, -1)));
  pages.get(pattern)?.push([m, frame]);
  return pattern !== undefined;
}

// keyOf returns a text that sorts as the bytes of a subject's key do.
const keyOf = (subject) => encodeURIComponent(subject).replace(/%(?:25)?([0-9A-F]{2})/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

// showPage adds the last key first, because new lines go to the top.
function showPage(subject) {
  const records = (pages.get(subject) ?? []).map(([m, frame]) => ({ key: keyOf(m.subject), m, frame }));
  pages.delete(subject);
  records.sort((a, b) => Number(a.key < b.key) - Number(a.key > b.key));
  for (const { m, frame } of records) showRecord(m, frame);
}

function receive(m, frame) {
  const asked = waiting.get(m.id);
  waiting.delete(m.id);
  switch (m.op) {
    case 'msg':
      received++;
      if (!holdForPage(m, frame)) showRecord(m, frame);
      break;
    case 'subbed':
      chip(m.subject);
      if (m.limit) pages.set(m.subject, []);
      addLine('note', m.subject, 'subscribed');
      answer('sub', `subscribed to ${m.subject}${m.next ? `: the first page${m.total ? ` of ${counted(m.total, 'row')}` : ''}` : ''}`);
      break;
    case 'live':
      showPage(m.subject);
      addLine('note', m.subject, 'live: existing records were sent, new ones follow');
      break;
    case 'gap': addLine('error', m.subject, `records lost: ${m.reason}`); break;
    case 'unsubbed':
      subs.get(m.subject)?.remove();
      subs.delete(m.subject);
      showPage(m.subject);
      addLine('note', m.subject, `unsubscribed (${m.reason})`);
      break;
    case 'acked': {
      const text = `published${m.duplicate ? ', a duplicate' : ''}: partition ${m.partition}, offset ${m.offset}`;
      addLine('note', asked?.subject ?? '', text, m.pos ? `[${m.pos.join(', ')}]` : '');
      answer('pub', text);
      break;
    }
    case 'error':
      addLine('error', asked?.subject ?? '', `${m.code}: ${m.message}`);
      answer(asked?.op, `${m.code}: ${m.message}`, true);
      break;
    case 'bye': addLine('error', '', `the node ends the connection: ${m.reason}`); break;
  }
}

function chip(subject) {
  if (subs.has(subject)) return;
  const li = element('li');
  const button = element('button', 'Unsubscribe');
  button.type = 'button';
  button.setAttribute('aria-label', `Unsubscribe ${subject}`);
  button.addEventListener('click', () => send({ op: 'unsub', subject }));
  li.append(data(subject), button);
  subs.set(subject, li);
  $('subs').append(li);
}

$('sub').addEventListener('submit', (event) => {
  event.preventDefault();
  const op = { op: 'sub', subject: $('sub-subject').value, filter: $('sub-filter').value.trim() || undefined };
  const limit = Number($('sub-limit').value);
  if (limit) $('sub-state').checked = true; // only a state has pages
  if ($('sub-state').checked) op.state = true;
  else op.history = Number($('sub-history').value) || 0;
  send(limit ? { ...op, limit, within: true } : op);
});

// headersOf reads "name: value" lines.
function headersOf(text) {
  const headers = {};
  for (const l of text.split('\n')) {
    if (!l.trim()) continue;
    const i = l.indexOf(':');
    if (i < 1) throw new Error(`a header must be "name: value", not ${JSON.stringify(l)}`);
    headers[l.slice(0, i).trim()] = l.slice(i + 1).trim();
  }
  return headers;
}

$('pub').addEventListener('submit', (event) => {
  event.preventDefault();
  const form = $('pub-form').value, value = $('pub-value').value;
  const op = { op: 'pub', subject: $('pub-subject').value, ack: 'replicated' };
  try {
    if (form === 'data') {
      JSON.parse(value); // throws if it is not JSON
      op.text = value; // unchanged: JSON.stringify would round its numbers
    } else if (form !== 'null') op[form] = value;
    const headers = headersOf($('pub-headers').value);
    if (Object.keys(headers).length) op.headers = headers;
  } catch (err) {
    const why = `not sent: ${form === 'data' && err instanceof SyntaxError ? `the value is not JSON (${err.message}); choose text to send it as it is` : err.message}`;
    addLine('error', op.subject, why);
    answer('pub', why, true);
    return;
  }
  op.mid = [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, '0')).join('');
  send(op);
});

$('pub-form').addEventListener('input', () => { $('pub-value').disabled = $('pub-form').value === 'null'; });
$('empty').addEventListener('click', () => { $('log').replaceChildren(); lines = []; });
