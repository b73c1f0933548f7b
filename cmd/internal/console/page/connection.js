// The live view's connection: the protocol of docs/protocol.md over the admin port's WebSocket. It has the permissions
// of any client, and those of the token in the form. It does not reconnect by itself.
import { $, control, put } from './dom.js';
import { answer, showWarnings } from './answers.js';
import { addLine } from './log.js';

/** @typedef {{op: string, id?: number, subject?: string, warnings?: string[], [field: string]: any}} Message */
/** @typedef {(m: Message, asked: Message | undefined, frame: string) => void} Handler */

const RETRY = 'Press Publish to retry: an unchanged form keeps its message id, so it is written once.';

/** @type {WebSocket | null} */
let socket = null;
let isReady = false, lastId = 0;
let clockOffset = 0; // The node's clock is this many milliseconds ahead of performance.now().
/** @type {Map<number, Message>} These ops have no answer yet. Until isReady, they are not sent either. */
const waiting = new Map();
/** @type {Map<string, Handler>} */
const handlers = new Map();

/**
 * on sets the handler for an op of the server, or for 'close'.
 * @param {string} op
 * @param {Handler} handler
 */
export function on(op, handler) {
  handlers.set(op, handler);
}

/** @param {Message} op */
export function send(op) {
  answer(op.op, '…');
  showWarnings(op.op, []);
  const numbered = { ...op, id: ++lastId };
  waiting.set(numbered.id, numbered);
  if (isReady) transmit(numbered);
  else if (!socket) connect();
}

/**
 * transmit adds the time to the attempts of a publish, so that the node can search Kafka for them before a late retry.
 * @param {Message} message
 */
function transmit({ attempts, ...op }) {
  if (attempts) {
    if (attempts.length) op.tried = [Math.min(...attempts), Math.max(...attempts)];
    op.sent = Math.round(performance.now() + clockOffset);
    attempts.push(op.sent);
  }
  socket.send(JSON.stringify(op));
}

/** @param {string} [why] The answer to the ops that still wait. */
export function disconnect(why = 'no answer: the connection ended') {
  if (!socket) return;
  socket.onmessage = socket.onclose = null;
  socket.close();
  socket = null;
  isReady = false;
  showState('not connected', 'idle');
  handlers.get('close')?.({ op: 'close' }, undefined, '');
  for (const op of waiting.values()) answer(op.op, op.attempts?.length ? `${why}. ${RETRY}` : why, true);
  waiting.clear();
}

/**
 * @param {string} text
 * @param {'' | 'idle' | 'off'} [look]
 */
function showState(text, look = '') {
  put($('wire'), text);
  $('wire').className = `pill ${look}`;
}

function connect() {
  showState('connecting…', 'idle');
  socket = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${location.host}/console/ws`, 'tidewire.v1.json');
  socket.onmessage = (event) => receive(JSON.parse(event.data), event.data);
  socket.onclose = (event) => {
    disconnect(isReady ? undefined : 'the node refused the connection');
    if (!event.wasClean) showState('not connected', 'off');
    addLine('error', '', `connection closed${event.code === 1006 ? '' : ` (${event.code} ${event.reason})`}: subscribe again to continue`);
  };
}

/**
 * @param {Message} m
 * @param {string} frame
 */
function receive(m, frame) {
  const asked = waiting.get(m.id);
  waiting.delete(m.id);
  handlers.get(m.op)?.(m, asked, frame);
  if (!m.warnings) return;
  showWarnings(asked?.op, m.warnings);
  for (const warning of m.warnings) addLine('warning', asked?.subject ?? '', warning);
}

function sendWaiting() {
  isReady = true;
  for (const op of waiting.values()) transmit(op);
}

/**
 * askForToken moves the focus to the token's field.
 * @returns {string} The text to show. The server's own text names ops and headers, which are of no use here.
 */
function askForToken() {
  $('token-field').hidden = false;
  $('token').focus();
  return 'Apps need a token for this: enter one in the field "A user\'s token", and try again.';
}

/** @param {Message} sub */
function replaceSubscription(sub) {
  send({ op: 'unsub', subject: sub.subject });
  send(sub);
}

/** @type {(subject: string) => boolean} */
export const isSubscribing = (subject) => [...waiting.values()].some((m) => m.op === 'sub' && m.subject === subject);

on('welcome', (m) => {
  showState(`connected to ${m.node}`);
  clockOffset = m.now - performance.now();
  const token = control('token').value.trim();
  if (token) socket.send(JSON.stringify({ op: 'auth', token }));
  else if (m.auth === 'required') disconnect(askForToken());
  else sendWaiting();
});
on('authed', sendWaiting);
on('error', (m, asked) => {
  if (m.code === 'already_subscribed' && asked) {
    replaceSubscription(asked);
    return;
  }
  const lacksToken = m.code === 'unauthenticated' && !control('token').value.trim();
  const text = lacksToken ? askForToken() : `${m.code}: ${m.message}`;
  addLine('error', asked?.subject ?? '', text);
  if (isReady) answer(asked?.op, asked?.attempts && m.retry_ms ? `${text}. ${RETRY}` : text, true);
  else disconnect(text); // The token was refused.
});
on('bye', (m) => addLine('error', '', `the node ends the connection: ${m.reason}`));
