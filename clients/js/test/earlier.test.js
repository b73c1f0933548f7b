// These tests check `last` and `earlier` where a scenario cannot express it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { feed } from '../examples/react/useSubscription.js';
import { eventually, once, stand } from './support/stand.js';

const page = (seqno) => ({ records: [{ op: 'msg', subject: '/chat/7', pos: [0, 1, seqno], ts: 1, data: seqno }], before: [[0, 1, seqno - 1]], more: true });
const valuesOf = async (call) => (await call).records.map((m) => m.value);

async function room(t) {
  const { k, accept, nodes: [node] } = await stand(t);
  const s = k.subscribe('/chat/7', { last: 1 });
  await (await accept()).subbed([[0, 1, 89]], { last: 1 });
  return { s, node };
}

test('an aborted call ends at once, whatever it waits for, and does not move the cursor', async (t) => {
  const { s, node } = await room(t);
  const [running, queued] = [new AbortController(), new AbortController()];
  const calls = [running, queued].map(({ signal }) => assert.rejects(s.earlier({ signal }), { code: 'aborted' }));
  await node.nextAsked();
  node.answer({ records: [], before: [[0, 1, 50]], more: true });
  await node.nextAsked();
  queued.abort();
  await calls[1];
  running.abort();
  await calls[0];

  const patient = assert.rejects(s.earlier({ signal: AbortSignal.timeout(300) }), { code: 'aborted' });
  await node.nextAsked();
  node.answer({ status: 503, error: { code: 'unavailable', message: '', retry_ms: 600_000 } });
  await patient;

  const next = s.earlier();
  assert.deepEqual(await node.nextAsked(), { subject: '/chat/7', before: [[0, 1, 89]], limit: 100, token: undefined });
  node.answer(page(80));
  assert.deepEqual(await valuesOf(next), [80]);
});

test('the end of the subscription ends its calls', async (t) => {
  const { s, node } = await room(t);
  const calls = [1, 2].map(() => assert.rejects(s.earlier(), { code: 'closed' }));
  await node.nextAsked();
  await s.close();
  await Promise.all([...calls, assert.rejects(s.earlier(), { code: 'closed' })]);
});

test('earlier refuses a state and a wrong limit', async (t) => {
  const { k } = await stand(t);
  await assert.rejects(k.subscribe('/orders/7', { state: true }).earlier(), { code: 'bad_request', message: /without filter or state/ });
  const s = k.subscribe('/chat/7');
  for (const limit of [0, 1001, 1.5]) await assert.rejects(s.earlier({ limit }), /from 1 to 1000/);
  await assert.rejects(s.earlier(20), /pass \{ limit: 20 \}/);
});

test("a page that was asked for with Anna's token does not reach Ben", async (t) => {
  let user = 'anna';
  const { k, accept, nodes: [node] } = await stand(t, { token: () => user });
  const login = async () => {
    const n = await accept();
    n.say({ op: 'authed', id: (await n.hear('auth')).id, user });
    return n;
  };
  const s = k.subscribe('/chat/7', { last: 1 });
  const first = await login();
  await first.subbed([[0, 1, 89]], { last: 1 });
  // This fetch ignores its signal, as one does whose answer has already arrived.
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', (url, { headers }) => fetch(url, { headers }));
  const call = assert.rejects(s.earlier(), { code: 'forbidden' });
  assert.equal((await node.nextAsked()).token, 'anna');
  user = 'ben';
  first.conn.ws.terminate();
  await once(k, 'connecting');
  node.answer(page(80));
  await login();
  const { token } = await node.nextAsked();
  assert.equal(token, 'ben');
  node.answer({ status: 403, error: { code: 'forbidden', message: '' } });
  await call;
});

test('an infinite last is refused, because a node would get null and ignore it', async (t) => {
  const { k } = await stand(t);
  assert.throws(() => k.subscribe('/chat/7', { last: Infinity }), /^TypeError: last is Infinity/);
});

const [VECTOR, CURSOR] = ['tidewire:/chat/7', 'tidewire:/chat/7%cursor'];

// Opens a room at [[0, 1, 89]] with these items, and returns what is written to the storage.
async function storedRoom(t, items, { subject = '/chat/7', filter, isFailing = () => false } = {}) {
  const { k, accept, nodes: [node] } = await stand(t);
  const writes = [];
  const setItem = async (key, value) => {
    if (isFailing(key, value)) throw new Error('quota');
    writes.push([key, value]);
  };
  const s = k.subscribe(subject, { filter, storage: { getItem: (key) => items[key], setItem } });
  const errors = [];
  s.on('error', (e) => errors.push(e.code));
  s.on('message', () => {});
  const n = await accept();
  await n.subbed([[0, 1, 89]], { filter: !!filter });
  n.say({ op: 'live', subject });
  await eventually('the start', () => s.state === 'live');
  return { s, node, writes, errors };
}

for (const [name, items, errorCodes = []] of [
  ['0.11.0 has stored no cursor', { [VECTOR]: '[[0,1,89]]' }],
  ['the vector is gone', { [CURSOR]: '[[0,1,5]]' }],
  ['the vector was replaced by an older one', { [VECTOR]: '[[0,1,89]]', [CURSOR]: '[[0,1,95]]' }],
  ['the cursor is malformed', { [VECTOR]: '[[0,1,89]]', [CURSOR]: '[[0,1' }, ['storage']],
]) {
  test(`the subscription's start is stored as the cursor, before the vector, if ${name}`, async (t) => {
    const { s, writes, errors } = await storedRoom(t, items);
    await s.close();
    assert.deepEqual(writes, [[CURSOR, '[[0,1,89]]'], [VECTOR, '[[0,1,89]]']]);
    assert.deepEqual(errors, errorCodes);
  });
}

test('a new vector is not stored beside the cursor of an older start', async (t) => {
  const { s, writes, errors } = await storedRoom(t, { [CURSOR]: '[[0,1,5]]' }, { isFailing: (key) => key === CURSOR });
  await s.close();
  assert.deepEqual([writes, errors[0]], [[], 'storage']);
});

for (const [name, items, before] of [['none is stored', {}, []], ['the older one is dropped', { [CURSOR]: '[[0,1,5]]' }, [[CURSOR, '[]']]]]) {
  test(`a cursor that does not fit does not cost the vector, if ${name}`, async (t) => {
    const { s, writes, errors } = await storedRoom(t, items, { isFailing: (key, value) => key === CURSOR && value !== '[]' });
    await s.close();
    assert.deepEqual([writes, errors], [[...before, [VECTOR, '[[0,1,89]]']], ['storage']]);
  });
}

test('a page is stored without a further record, also an end that has a reason but no position', async (t) => {
  const { s, node, writes } = await storedRoom(t, {});
  await eventually('the start is stored', () => writes.length === 2);
  const call = s.earlier();
  await node.nextAsked();
  node.answer({ ...page(80), before: [], more: false, limited: 'unreadable' });
  await call;
  await eventually('the page is stored', () => writes.length === 4);
  assert.deepEqual(writes.slice(2), [[CURSOR, '[[0,0,0]]'], [VECTOR, '[[0,1,89]]']]);
});

test('a pattern and a filter store no cursor', async (t) => {
  for (const options of [{ subject: '/chat/*' }, { filter: 'a=1' }]) {
    const { s, writes } = await storedRoom(t, {}, options);
    await s.close();
    assert.deepEqual(writes.map(([key]) => key.endsWith('%cursor')), [false]);
  }
});

test('earlier says why it refuses conflation', async (t) => {
  const { k } = await stand(t);
  await assert.rejects(k.subscribe('/chat/7', { conflateMs: 100 }).earlier(), { code: 'bad_request', message: /conflation skips/ });
});

test('the hook of the example shows where last has ended', async (t) => {
  const { k, accept } = await stand(t);
  const f = feed(k, '/chat/7', { last: 1 });
  f.subscribe(() => {});
  const n = await accept();
  await n.subbed([[0, 1, 89]], { last: 1, last_more: false, last_limited: 'start' });
  n.say({ op: 'live', subject: '/chat/7' });
  await eventually('the start', () => f.snapshot().state === 'live');
  assert.partialDeepStrictEqual(f.snapshot(), { hasEarlier: false, lastLimited: 'start', gap: null });
});
