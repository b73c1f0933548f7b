// Holds, and lists of who is there. The scenarios have the frames.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually, once, stand } from './support/stand.js';
import { jwt, keysOf, memoryStore, table, visit, watch } from './support/table.js';

async function held(node, full = '/p/anna/r.1') {
  const op = await node.hear('hold');
  node.say({ op: 'held', id: op.id, subject: full });
  return op;
}

test('a hold that is closed and made again at once sends nothing', async (t) => {
  const { k, accept } = await stand(t);
  const first = k.hold('/p/anna', 1);
  const node = await accept();
  await held(node);
  await eventually('held', () => first.subject);
  first.close();
  first.set(5);
  const second = k.hold('/p/anna', 1);
  assert.deepEqual([first.subject, second.subject], [undefined, '/p/anna/r.1']);
  assert.throws(() => second.set(null), /call close/);
  k.subscribe('/t/1');
  await node.hear('sub');
});

test('a pause lets go, and a resume holds the newest value', async (t) => {
  const { k, accept } = await stand(t);
  const here = k.hold('/p/anna', 1);
  const seen = [];
  here.onChange(() => seen.push(here.subject ?? here.error?.code));
  await held(await accept());
  await eventually('held', () => here.subject);
  k.pause();
  here.set(2);
  k.resume();
  assert.equal((await held(await accept(), '/p/anna/r.2')).data, 2);
  await eventually('held', () => here.subject);
  await k.close();
  assert.deepEqual([seen, k.hold('/p/anna', 1).error.code], [['/p/anna/r.1', undefined, '/p/anna/r.2', 'closed'], 'closed']);
});

test('a resume ends the backoff of a refused hold with a fresh token, but not a wait for retry_ms', async (t) => {
  let calls = 0;
  const { k, accept } = await stand(t, { token: () => `t${++calls}` });
  const [delayed, refused] = [k.hold('/p/delayed', 1), k.hold('/p/refused', 1)];
  const node = await accept();
  node.say({ op: 'authed', id: (await node.hear('auth')).id, expires: null });
  const [first, second] = [await node.hear('hold'), await node.hear('hold')];
  const resumed = new Promise((resolve) => refused.onChange(() => resolve(k.resume())));
  node.say({ op: 'error', id: first.id, code: 'unavailable', retry_ms: 600_000 });
  node.say({ op: 'error', id: second.id, code: 'forbidden' });
  await resumed;
  await new Promise(setImmediate);
  assert.equal(calls, 2);
  const auth = await node.hear('auth');
  node.say({ op: 'authed', id: auth.id, expires: null });
  assert.deepEqual([auth.token, (await held(node)).subject, delayed.error.code], ['t2', '/p/refused', 'unavailable']);
});

test('a hold does not go on without its user', async (t) => {
  let token = jwt('anna');
  const { k, accept } = await stand(t, { token: () => token });
  const here = k.hold('/p/anna', 1);
  const first = await accept();
  first.say({ op: 'authed', id: (await first.hear('auth')).id, expires: null });
  await held(first);
  token = null;
  first.conn.ws.terminate();
  const second = await accept();
  await once(k, 'live');
  k.subscribe('/t/1');
  await second.hear('sub');
  assert.equal(here.error.code, 'unauthenticated');
});

for (const next of ['anna', 'ben']) {
  test(`a hold of anna that waits for a token gets one of ${next}`, async (t) => {
    const tokens = [jwt('anna'), null];
    const { k, accept } = await stand(t, { token: () => (tokens.length ? tokens.shift() : jwt(next)) });
    const here = k.hold('/p/anna', 1);
    const first = await accept();
    first.say({ op: 'authed', id: (await first.hear('auth')).id, expires: null });
    await held(first);
    await eventually('held', () => here.subject);
    first.conn.ws.terminate();
    const second = await accept();
    second.say({ op: 'authed', id: (await second.hear('auth')).id, expires: null });
    if (next === 'anna') assert.equal((await held(second, '/p/anna/r.2')).previous, '/p/anna/r.1');
    await eventually('the outcome', () => (next === 'anna' ? here.subject && !here.error : here.error?.code === 'other_user'));
    k.subscribe('/t/1');
    await second.hear('sub');
  });
}

test('new holds of a subject that was a bad request do not ask again', async (t) => {
  const { k, accept } = await stand(t);
  const first = k.hold('/p/anna', 1);
  const node = await accept();
  node.say({ op: 'error', id: (await node.hear('hold')).id, code: 'bad_request', message: '' });
  await eventually('refused', () => first.error);
  first.close();
  await Promise.resolve();
  assert.equal(k.hold('/p/anna', 2).error.code, 'bad_request');
  k.subscribe('/t/1');
  await node.hear('sub');
});

test('a value that the topic refuses is not sent again, but the next one is', async (t) => {
  const { k, accept } = await stand(t);
  const here = k.hold('/p/anna', 1);
  const node = await accept();
  await held(node);
  node.say({ op: 'unheld', subject: '/p/anna', reason: 'bad_request' });
  await eventually('refused', () => here.error);
  k.hold('/p/other', 1);
  node.say({ op: 'error', id: (await node.hear('hold')).id, code: 'unavailable', message: '', retry_ms: 1100 }); // later than a first retry
  assert.equal((await held(node)).subject, '/p/other');
  here.set(2);
  assert.equal((await held(node)).data, 2);
});

test('a list with store: false is neither stored nor filled from the store', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/p/anna/r.1', 1);
  await visit(client({ store }), '/p/anna/*', { store: false });
  assert.deepEqual(keysOf(store, 'list'), []);
  await visit(client({ store }), '/p/*');
  const k = client({ store });
  k.pause();
  const [people, control] = [{ store: false }, {}].map((options) => watch(k.list('/p/anna/*', options)));
  await eventually('the fallback rows', () => control.keys);
  assert.equal(people.keys, '');
});
