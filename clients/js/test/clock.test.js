// A device's clock may be wrong by hours, and may be changed while a page is open.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually, once, stand } from './support/stand.js';

const HOUR = 3_600_000;

// set changes the device's clock until the test ends.
function set(t, byMs) {
  const right = Date.now;
  Date.now = () => right() + byMs;
  t.after(() => (Date.now = right));
}

test('a clock that is set back does not delay the client', async (t) => {
  const { k, accept } = await stand(t);
  const one = await accept(0, { heartbeat_ms: 300 });
  await eventually('live', () => k.state === 'live');
  set(t, -HOUR);
  await one.conn.closed.next('the client to notice that the node is silent');
  const two = await accept();
  await eventually('live', () => k.state === 'live');
  two.say({ op: 'bye', reason: 'draining', retry_ms: 50 });
  set(t, -HOUR); // set back by another hour
  two.conn.ws.close(1001);
  const { retryMs } = await once(k, 'connecting');
  assert.ok(retryMs < 1000, `${retryMs}`);
  await accept();
});

for (const [name, byMs] of [['an hour ahead', HOUR], ['an hour behind', -HOUR]]) {
  test(`a clock ${name}: the client gets a new token when the server asks for it, and only then`, async (t) => {
    const expires = () => Date.now() - byMs + 5000; // by the server's clock
    set(t, byMs);
    let asked = 0;
    const { k, accept } = await stand(t, { token: () => `t${++asked}` });
    const n = await accept(0, { auth: 'required' });
    const authed = async () => {
      const auth = await n.hear('auth');
      n.say({ op: 'authed', id: auth.id, expires: expires() });
      return auth.token;
    };
    assert.equal(await authed(), 't1');
    await eventually('live', () => k.state === 'live');
    await new Promise((r) => setTimeout(r, 1500));
    void k.publish('/a', 'x').catch(() => {});
    await n.hear('pub'); // without auth before it
    n.say({ op: 'expiring', expires: expires() });
    assert.equal(await authed(), 't2');
    assert.equal(k.state, 'live');
  });
}

test('without performance.now the client uses the device\'s clock', async (t) => {
  const was = Object.getOwnPropertyDescriptor(globalThis, 'performance');
  delete globalThis.performance;
  t.after(() => Object.defineProperty(globalThis, 'performance', was));
  const { k, accept } = await stand(t);
  const n = await accept(0, { heartbeat_ms: 300 });
  await eventually('live', () => k.state === 'live');
  await n.conn.closed.next('the client to notice that the node is silent');
  await accept();
});

test("the node's time is unknown before welcome, and goes on without a connection", async (t) => {
  const { k, accept } = await stand(t);
  assert.equal(k.nodeTime, undefined);
  await accept(0, { now: Date.now() - HOUR });
  await eventually('live', () => k.state === 'live');
  await k.pause();
  assert.ok(Math.abs(Date.now() - HOUR - k.nodeTime) < 60_000, `${k.nodeTime}`);
});

test('a deadline is a whole number, and an endless one is not sent', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept(0, { pipelining: true });
  for (const [subject, expiresMs] of [['/t/a', HOUR + 0.5], ['/t/b', Infinity]]) k.publish(subject, 1, { expiresMs }).catch(() => {});
  assert.deepEqual([Number.isInteger((await n.hear('pub')).expires), 'expires' in (await n.hear('pub'))], [true, false]);
});
