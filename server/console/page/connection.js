// The live view's connection: the protocol of docs/protocol.md over the admin port's WebSocket. It has the permissions
// of any client, and those of the token in the form. It does not reconnect by itself.
import { $, control, put, count } from './dom.js';
import { answer, showWarnings } from './answers.js';
import { addLine } from './log.js';

/** @typedef {{op: string, id?: number, subject?: string, warnings?: string[], [field: string]: any}} Message */
/** @typedef {(m: Message, asked: Message | undefined, frame: string) => void} Handler */

const RETRY = 'Press Publish to retry: an unchanged form keeps its message id, so it is written once.';
const WELCOME_TIMEOUT = 30000;
const TOKEN_ENDED = 4001; // The node closes with this code if the token has expired or was revoked.

/** @type {WebSocket | null} */
let socket = null;
let isReady = false, lastId = 0;
let clockOffset = 0; // The node's clock is this many milliseconds ahead of performance.now().
let maxFrameBytes = Infinity, maxSilence = WELCOME_TIMEOUT, silenceTimer;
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
function transmit(message) {
  const { attempts, ...op } = message;
  if (attempts) {
    if (attempts.length) op.tried = [Math.min(...attempts), Math.max(...attempts)];
    op.sent = message.sent = Math.round(performance.now() + clockOffset);
    attempts.push(op.sent);
  }
  const frame = JSON.stringify(op), size = new Blob([frame]).size;
  if (size <= maxFrameBytes) {
    socket.send(frame);
    return;
  }
  // The node would close the connection without an answer, and that ends the subscriptions too.
  const why = `not sent, because the request has ${count(size)} bytes and the limit is ${count(maxFrameBytes)}`;
  receive({ op: 'error', id: op.id, code: 'too_large', message: why }, '');
}

/**
 * forgetAttempt leaves a refused attempt out of the later ones' `tried`, because it has written nothing.
 * @param {Message} message
 */
function forgetAttempt({ attempts, sent }) {
  if (attempts?.includes(sent)) attempts.splice(attempts.indexOf(sent), 1);
}

/**
 * @param {string} [why] The answer to the ops that still wait.
 * @param {boolean} [mayRetry] It is false if the same ops would fail again.
 */
export function disconnect(why = 'no answer: the connection ended', mayRetry = true) {
  if (!socket) return;
  clearTimeout(silenceTimer);
  socket.onmessage = socket.onclose = null;
  socket.close();
  socket = null;
  isReady = false;
  showState('not connected', 'idle');
  handlers.get('close')?.({ op: 'close' }, undefined, '');
  for (const op of waiting.values()) answer(op.op, mayRetry && op.attempts?.length ? `${why}. ${RETRY}` : why, true);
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
  maxSilence = WELCOME_TIMEOUT;
  expectFrame();
  socket.onmessage = (event) => {
    receive(JSON.parse(event.data), event.data);
    if (socket) expectFrame();
  };
  socket.onclose = (event) => {
    const needsToken = event.code === TOKEN_ENDED;
    if (needsToken) disconnect('no answer: the token is not valid, so enter another one', false);
    else disconnect(isReady ? undefined : 'the connection failed, or the node refused it');
    if (!event.wasClean) showState('not connected', 'off');
    const remedy = needsToken ? 'enter another token, and subscribe again' : 'subscribe again to continue';
    addLine('error', '', `connection closed${event.code === 1006 ? '' : ` (${event.code} ${event.reason})`}: ${remedy}`);
  };
}

// expectFrame ends a connection without heartbeats, which the browser would show as open for many minutes.
function expectFrame() {
  clearTimeout(silenceTimer);
  silenceTimer = setTimeout(() => {
    disconnect('no answer: the node is silent');
    showState('not connected', 'off');
    addLine('error', '', 'connection closed, because the node is silent: subscribe again to continue');
  }, maxSilence);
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
  maxFrameBytes = m.max_frame_bytes;
  maxSilence = 2 * m.heartbeat_ms;
  const token = control('token').value.trim();
  if (token) socket.send(JSON.stringify({ op: 'auth', token }));
  else if (m.auth === 'required') disconnect(askForToken(), false);
  else sendWaiting();
});
on('authed', sendWaiting);
on('error', (m, asked) => {
  if (m.code === 'already_subscribed' && asked) {
    replaceSubscription(asked);
    return;
  }
  if (m.code === 'late') clockOffset = m.now - performance.now(); // performance.now() may pause during sleep.
  if (asked && m.code !== 'unavailable') forgetAttempt(asked);
  const lacksToken = m.code === 'unauthenticated' && !control('token').value.trim();
  const text = lacksToken ? askForToken() : `${m.code}: ${m.message}`;
  addLine('error', asked?.subject ?? '', text);
  if (isReady) answer(asked?.op, asked?.attempts && m.retry_ms ? `${text}. ${RETRY}` : text, true);
  else disconnect(text, Boolean(m.retry_ms)); // The token was refused.
});
on('bye', (m) => addLine('error', '', `the node ends the connection: ${m.reason}`));
