// A connection's window limits the bytes of the publishes in flight. The scenarios 99-* have the rules that all clients
// share.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { Tidewire } from 'tidewire';
import { eventually } from './support/stand.js';
import { memoryStore } from './support/table.js';

const KIB = 1024;

// link returns a client whose node answers only when the test says so, and whose monotonic clock stands still.
async function link(t, options) {
  let ms = 0;
  let socket;
  const unanswered = [];
  t.mock.method(performance, 'now', () => ms);
  class FakeSocket {
    constructor() {
      socket = this;
    }

    send(frame) {
      unanswered.push(...frame.split('\n').map((line) => JSON.parse(line)));
    }

    close() {}
  }
  const k = new Tidewire({ nodes: ['127.0.0.1:1'], WebSocket: FakeSocket, ...options });
  t.after(() => k.close());
  const say = (op) => socket.onmessage({ data: JSON.stringify(op) });
  await eventually('a socket', () => socket);
  say({ op: 'welcome', version: 1, node: 'n', session: 's', now: Date.now(), pipelining: true });
  await turn();
  // publish makes publishes whose ops have this size.
  const publish = (count, bytes, subject = '/t/a', more = {}) => {
    const text = 'x'.repeat(bytes - JSON.stringify({ text: '', op: 'pub', subject, mid: '0000' }).length);
    for (let i = 0; i < count; i++) k.publish(subject, text, { mid: String(i).padStart(4, '0'), ...more }).catch(() => {});
  };
  // ack acknowledges the oldest publish after this time, and returns how many are in flight then.
  const ack = async (afterMs = 0) => {
    await turn();
    ms += afterMs;
    say({ op: 'acked', id: unanswered.shift().id, partition: 0, offset: 0 });
    await turn();
    return unanswered.length;
  };
  const acks = async (count, afterMs) => {
    const inFlight = [];
    while (inFlight.length < count) inFlight.push(await ack(afterMs));
    return inFlight;
  };
  return { k, unanswered, publish, ack, acks };
}

test('the window starts at 2 KiB, and each quick answer adds its publish', async (t) => {
  const { publish, acks } = await link(t);
  publish(40, KIB);
  assert.deepEqual(await acks(17), [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 16, 16]);
});

test('the window grows to 256 KiB at most', async (t) => {
  const { publish, acks } = await link(t);
  publish(20, 64 * KIB);
  assert.deepEqual(await acks(8), [1, 1, 2, 3, 4, 4, 4, 4]);
});

test('each late answer halves the window, down to 2 KiB', async (t) => {
  const { publish, acks } = await link(t);
  publish(40, KIB);
  await acks(7);
  assert.deepEqual(await acks(9, 301), [7, 6, 5, 4, 3, 2, 2, 2, 2]);
});

test('a window that keeps nothing waiting does not grow', async (t) => {
  const { publish, ack } = await link(t);
  for (let i = 0; i < 10; i++) {
    publish(1, KIB);
    await ack();
  }
  publish(10, KIB);
  assert.equal(await ack(), 2);
});

test('all subjects share the window, but the first publish of each does not wait for it', async (t) => {
  const { unanswered, publish, ack } = await link(t);
  publish(5, 200);
  for (const subject of ['/t/b', '/t/c']) publish(1, 4 * KIB, subject);
  await ack();
  assert.deepEqual(unanswered.map((op) => op.subject), ['/t/b', '/t/c', '/t/a']);
});

test('a publish that may not be retried follows no other', async (t) => {
  const { publish, acks } = await link(t);
  publish(3, 100);
  publish(1, 100, '/t/a', { repeat: false, mid: 'once' });
  assert.deepEqual(await acks(3), [2, 1, 1]);
});

test('a store writes the attempts of a queue at the same time, and they are sent in order', async (t) => {
  const store = memoryStore();
  const held = new Map();
  const setItem = async (key, text) => {
    const { op, tried } = JSON.parse(text);
    if (tried && JSON.parse(op).mid !== '0000') await new Promise((resolve) => held.set(JSON.parse(op).mid, resolve));
    return store.setItem(key, text);
  };
  const { unanswered, publish, ack } = await link(t, { store: { ...store, setItem } });
  publish(4, 100);
  await eventually('the first', () => unanswered.length);
  await ack();
  await eventually('three writes', () => held.size === 3);
  for (const mid of ['0003', '0002']) held.get(mid)();
  await turn();
  assert.deepEqual(unanswered, []);
  held.get('0001')();
  await eventually('three publishes', () => unanswered.length === 3);
  assert.deepEqual(unanswered.map((op) => [op.mid, op.follows]), [['0001', undefined], ['0002', unanswered[0].id], ['0003', unanswered[1].id]]);
});
