// These tests check the order of two calls, where a scenario cannot express it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { useLocks } from './support/locks.js';
import { eventually, once, stand } from './support/stand.js';
import { keysOf, memoryStore, table, written } from './support/table.js';

const START_WAIT_MS = 3000;
const isStartWait = (ms) => ms > START_WAIT_MS - 1000 && Math.floor(ms) <= START_WAIT_MS;

/**
 * Keeps the wait for a subscription from running out, so that a publish which waits by mistake is never sent.
 *
 * @param {import('node:test').TestContext} t
 */
function waitForever(t) {
  const real = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (f, ms, ...args) => real(isStartWait(ms) ? () => {} : f, ms, ...args));
}

/**
 * Returns a client whose first connection serves `/t/*`, so that a subscription with a filter needs a second one.
 *
 * @param {import('node:test').TestContext} t
 */
async function connected(t) {
  waitForever(t);
  const { k, accept } = await stand(t);
  k.subscribe('/t/*');
  const first = await accept();
  await first.subbed();
  return { k, accept, first };
}

/** @type {(k: import('tidewire').Tidewire, subject: string) => void} */
const send = (k, subject) => void k.publish(subject, 1).catch(() => {});

/** This store of vectors never answers, so its subscription never starts. */
const hanging = { getItem: () => new Promise(() => {}), setItem: () => {} };

for (const [name, options] of Object.entries({ resume: { resume: [[0, 1, 0]] }, state: { state: true }, since: { since: '1h' } })) {
  test(`a publish does not wait for a subscription with ${name}`, async (t) => {
    const { k, first } = await connected(t);
    k.subscribe('/t/a', { filter: 'a=1', ...options });
    send(k, '/t/a');
    await first.hear('pub');
  });
}

test('a publish waits for no later subscription, and for none that is closed', async (t) => {
  waitForever(t);
  const { k, accept } = await stand(t);
  send(k, '/t/before');
  const s = k.subscribe('/t/*', { storage: hanging });
  send(k, '/t/after');
  const n = await accept();
  assert.equal((await n.hear('pub')).subject, '/t/before');
  k.subscribe('/other', { state: true });
  await n.hear('sub');
  void s.close();
  assert.equal((await n.hear('pub')).subject, '/t/after');
});

test('a publish does not wait for a subscription that is refused for now', async (t) => {
  const { k, accept, first } = await connected(t);
  k.subscribe('/t/a', { filter: 'a=1' });
  send(k, '/t/a');
  const second = await accept();
  second.say({ op: 'error', id: (await second.hear('sub')).id, code: 'unavailable', message: '', retry_ms: 600_000 });
  await first.hear('pub');
});

test('a publish does not wait for a refused subscription that needs a new token', async (t) => {
  waitForever(t);
  let hangs = false;
  const { k, accept } = await stand(t, { token: () => (hangs ? new Promise(() => {}) : null) });
  k.subscribe('/t/a');
  send(k, '/open/a');
  const n = await accept(0, { auth: 'optional' });
  const { id } = await n.hear('sub');
  hangs = true;
  n.say({ op: 'error', id, code: 'unauthenticated', message: '' });
  await n.hear('pub');
});

test('a publish of an earlier page load waits for no subscription', async (t) => {
  waitForever(t);
  const { node, client } = await table(t);
  const store = memoryStore();
  const before = client({ store });
  before.pause();
  send(before, '/t/a');
  await eventually('stored', () => keysOf(store, 'out').length);
  await before.close();
  client({ store }).subscribe('/t/*', { storage: hanging });
  await eventually('written', () => written(node).length);
});

test("another tab does not send a publish that waits for its own tab's subscription", async (t) => {
  waitForever(t);
  useLocks(t);
  const { node, client } = await table(t);
  const store = memoryStore();
  const began = Date.now();
  t.mock.method(Date, 'now', () => began);
  const [first, second] = [client({ store }), client({ store })];
  const s = first.subscribe('/t/a', { storage: hanging });
  const waiting = first.publish('/t/a', 1);
  await eventually('stored', () => keysOf(store, 'out').length);
  const behind = second.publish('/t/a', 2);
  await eventually('taken over', () => second.pending.length === 2);
  await second.publish('/t/b', 0);
  assert.deepEqual(written(node), [0]);
  void s.close();
  await Promise.all([waiting, behind]);
  assert.deepEqual(written(node), [0, 1, 2]);
});

test('a hold waits for an earlier subscription', async (t) => {
  const { k, accept, first } = await connected(t);
  k.subscribe('/t/a/*', { filter: 'a=1' });
  k.hold('/t/a', { a: 1 });
  const second = await accept();
  k.subscribe('/other', { state: true });
  await first.hear('sub');
  await second.subbed([[0, 1, 0]], { filter: true });
  await first.hear('hold');
});

test('a publish waits for the start of a subscription that a wider one has taken over', async (t) => {
  waitForever(t);
  const { k, accept } = await stand(t);
  const s = k.subscribe('/t/a');
  const message = once(s, 'message');
  send(k, '/t/a');
  const n = await accept();
  const narrow = await n.hear('sub');
  k.subscribe('/t/*');
  n.say({ op: 'subbed', id: narrow.id, subject: '/t/a', at: [[0, 1, 5]] });
  // The record is written at 6, so each later sub without a vector starts after it.
  let [head, from] = [5, Infinity];
  while (head === 5 || from > 5) {
    const { op } = await n.conn.ops.next('the publish, and the sub that brings its record');
    if (op.op === 'pub') head = 6;
    if (op.op !== 'sub') continue;
    const at = op.resume ?? [[0, 1, head]];
    n.say({ op: 'subbed', id: op.id, subject: op.subject, at, recovered: op.resume && true });
    if (op.subject === '/t/*') from = at[0][2];
  }
  n.msg('/t/a', 6);
  assert.equal((await message).value, 6);
});

test('the publishes of one subject share their wait for subscriptions that do not start', async (t) => {
  const timers = t.mock.method(globalThis, 'setTimeout');
  const { client } = await table(t);
  const k = client();
  await Promise.all([1, 2, 3].map((value) => {
    k.subscribe(`/t/${value}`, { storage: hanging });
    return k.publish('/t/a', value);
  }));
  assert.equal(timers.mock.calls.filter((call) => isStartWait(call.arguments[1])).length, 1);
});

test('a publish does not wait for a new subscription on a connection that is refused', async (t) => {
  waitForever(t);
  const { node, client } = await table(t);
  node.maxConnections = 1;
  const k = client({ backoffBaseMs: 1e9, backoffCapMs: 1e9 });
  k.subscribe('/t/plain', { state: true });
  await once(k, 'live');
  assert.equal((await once(k.subscribe('/t/1', { filter: 'a=1' }), 'error')).code, 'limit');
  k.subscribe('/t/2', { filter: 'a=1' });
  send(k, '/t/a');
  await eventually('written', () => written(node).length);
});

test("a clock that was set back does not stall another tab's publish", async (t) => {
  waitForever(t);
  useLocks(t);
  const { node, client } = await table(t);
  const store = memoryStore();
  const [first, second] = [client({ store }), client({ store })];
  first.subscribe('/t/a', { storage: hanging });
  send(first, '/t/a');
  await eventually('stored', () => keysOf(store, 'out').length);
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() - 3_600_000);
  second.publish('/t/a', 2).catch(() => {});
  await eventually('written', () => written(node).join() === '1,2');
});

test("a hold's later value waits for a subscription between the two", async (t) => {
  const { k, accept, first } = await connected(t);
  const here = k.hold('/t/a', 1);
  first.say({ op: 'held', id: (await first.hear('hold')).id, subject: '/t/a/1' });
  await eventually('held', () => here.subject);
  k.subscribe('/t/a/*', { filter: 'a=1' });
  here.set(2);
  const second = await accept();
  k.subscribe('/other', { state: true });
  await first.hear('sub');
  await second.subbed([[0, 1, 0]], { filter: true });
  assert.equal((await first.hear('hold')).data, 2);
});

async function standInPage(t) {
  waitForever(t);
  const page = Object.assign(new EventTarget(), { visibilityState: 'visible' });
  const globals = { document: page, addEventListener: page.addEventListener.bind(page), removeEventListener: page.removeEventListener.bind(page) };
  Object.assign(globalThis, globals);
  const stood = await stand(t);
  t.after(() => Object.keys(globals).forEach((name) => delete globalThis[name]));
  return { page, ...stood };
}

test('a page that is left sends all that waits for one subject, and retries only the last of it', async (t) => {
  const { page, k, accept } = await standInPage(t);
  k.subscribe('/t/a');
  const results = [1, 2, 3].map((value) => k.publish('/t/note', value).then(() => 'acked', (error) => error.code));
  const n = await accept();
  await n.hear('sub');
  page.dispatchEvent(new Event('pagehide'));
  const sent = [await n.hear('pub'), await n.hear('pub'), await n.hear('pub')];
  assert.deepEqual(sent.map((op) => op.data), [1, 2, 3]);
  n.say({ op: 'acked', id: sent[0].id, partition: 0, offset: 0 });
  for (const { id } of sent.slice(1)) n.say({ op: 'error', id, code: 'unavailable', message: '' });
  const retry = await n.hear('pub');
  assert.equal(retry.mid, sent[2].mid);
  n.say({ op: 'acked', id: retry.id, partition: 0, offset: 1 });
  assert.deepEqual(await Promise.all(results), ['acked', 'uncertain', 'acked']);
});

test('a page that is left sends what waits, and waits again when it is back', async (t) => {
  const { page, k, accept } = await standInPage(t);
  k.subscribe('/t/a');
  send(k, '/t/before');
  const n = await accept();
  const { id } = await n.hear('sub');
  page.addEventListener('pagehide', () => send(k, '/t/during'));
  page.dispatchEvent(new Event('pagehide'));
  assert.deepEqual([(await n.hear('pub')).subject, (await n.hear('pub')).subject].sort(), ['/t/before', '/t/during']);
  n.say({ op: 'subbed', id, subject: '/t/a', at: [[0, 1, 0]] });
  page.dispatchEvent(new Event('pageshow'));
  k.subscribe('/t/b');
  send(k, '/t/after');
  await n.subbed();
  assert.equal((await n.hear('pub')).subject, '/t/after');
});

test('live comes before the loop, and the loop still gets the history', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/t/a', { history: 2 });
  let lives = 0;
  s.on('live', () => lives++);
  const n = await accept();
  await n.subbed();
  for (const seqno of [1, 2]) n.msg('/t/a', seqno);
  n.say({ op: 'live', subject: '/t/a' });
  await eventually('live', () => lives);
  assert.deepEqual(s.vector, [[0, 1, 0]]);
  n.msg('/t/a', 3);
  const values = [];
  for await (const m of s) if (values.push(m.value) === 3) break;
  assert.deepEqual([values, lives], [[1, 2, 3], 1]);
});

test('a warning says that live cannot come while the buffer is full', async (t) => {
  const { k, accept } = await stand(t);
  const warnings = [];
  k.on('warning', (warning) => warnings.push(warning));
  k.subscribe('/t/a', { history: 3, buffer: 2 }).on('live', () => {});
  const n = await accept();
  await n.subbed();
  for (const seqno of [1, 2, 3]) n.msg('/t/a', seqno);
  await eventually('the warning', () => warnings.length);
  assert.match(JSON.stringify(warnings), /live cannot come/);
});

test('a conflated subscription gets what the client holds back before a gap', async (t) => {
  const { k, accept } = await stand(t);
  const seen = [];
  const tile = k.subscribe('/t/a', { conflateMs: 3_600_000 });
  tile.on('message', (m) => seen.push(m.value));
  tile.on('gap', () => seen.push('gap'));
  k.subscribe('/t/a');
  const n = await accept();
  await n.subbed();
  n.say({ op: 'live', subject: '/t/a' });
  for (const seqno of [1, 2]) n.msg('/t/a', seqno);
  n.say({ op: 'gap', subject: '/t/a', reason: 'unreadable', at: [[0, 1, 3]] });
  await eventually('the gap', () => seen.includes('gap'));
  assert.deepEqual(seen, [1, 2, 'gap']);
});
