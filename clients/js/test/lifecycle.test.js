// These tests cover when a client is connected: handles, pauses, pages, changes of the network, and tokens that hang.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Tidewire } from 'tidewire';
import { useLocks } from './support/locks.js';
import { jwt, memoryStore } from './support/table.js';

const turn = () => new Promise((resolve) => setImmediate(resolve));

// world plays the clock and a cluster without real sockets, so that no test depends on the machine's speed.
function world(t) {
  let time = 1000;
  const timers = new Set();
  const clients = [];
  const w = {
    sockets: [], pubs: [], auths: [], down: new Set(), timersRun: true, auth: 'none',
    refuse: () => undefined,
    get open() {
      return w.sockets.filter((ws) => ws.isOpen);
    },
    async pass(ms) {
      const end = time + ms;
      for (;;) {
        await turn();
        const [next] = [...timers].filter(({ at }) => w.timersRun && at <= end).sort((a, b) => a.at - b.at);
        if (!next) break;
        timers.delete(next);
        time = Math.max(time, next.at);
        next.f();
      }
      time = end;
    },
    client(options) {
      clients.push(new Tidewire({ nodes: ['ws://a/ws'], WebSocket: Socket, ...options }));
      return clients.at(-1);
    },
  };
  class Socket {
    constructor(url) {
      this.url = url;
      this.isOpen = !w.down.has(url);
      w.sockets.push(this);
      if (this.isOpen) this.say({ op: 'welcome', version: 1, node: url, session: 's', heartbeat_ms: 600_000, auth: w.auth, now: Date.now() });
      else this.cut();
    }

    say(op) {
      queueMicrotask(() => this.isDead || this.onmessage?.({ data: JSON.stringify(op) }));
    }

    send(frame) {
      for (const op of this.isDead ? [] : frame.split('\n').map((line) => JSON.parse(line))) {
        const { id, subject } = op;
        const error = w.refuse(op);
        if (op.op === 'auth') w.auths.push(op.token);
        if (error) this.say({ op: 'error', id, message: '', ...error });
        else if (op.op === 'pub') this.say({ op: 'acked', id, partition: 0, offset: w.pubs.push(op.data) });
        else if (op.op === 'sub') {
          this.say({ op: 'subbed', id, subject, at: [[0, 1, 0]], state: true });
          this.say({ op: 'live', subject, at: [[0, 1, 0]] });
        } else this.say({ op: op.op === 'auth' ? 'authed' : 'pong', id });
      }
    }

    close() {
      this.isOpen = false;
    }

    cut() {
      this.close();
      queueMicrotask(() => this.onclose?.({ code: 1006, reason: '' }));
    }
  }
  t.mock.method(performance, 'now', () => time);
  t.mock.method(globalThis, 'setTimeout', (f, ms = 0) => {
    const timer = { f, at: time + ms };
    timers.add(timer);
    return timer;
  });
  t.mock.method(globalThis, 'clearTimeout', (timer) => timers.delete(timer));
  t.after(() => Promise.all(clients.map((k) => k.close())));
  return w;
}

function setGlobal(t, name, value) {
  const before = Object.getOwnPropertyDescriptor(globalThis, name);
  Object.defineProperty(globalThis, name, { value, configurable: true, writable: true });
  t.after(() => (before ? Object.defineProperty(globalThis, name, before) : delete globalThis[name]));
}

// usePage makes the next clients run in a page. It returns a function that shows or hides that page.
function usePage(t, visibilityState) {
  const page = Object.assign(new EventTarget(), { visibilityState });
  setGlobal(t, 'document', page);
  for (const name of ['addEventListener', 'removeEventListener']) setGlobal(t, name, page[name].bind(page));
  return (state, event = 'visibilitychange') => {
    page.visibilityState = state;
    page.dispatchEvent(new Event(event));
  };
}

function track(promise) {
  const tracked = { isDone: false };
  promise.then(() => (tracked.isDone = true), () => {});
  return tracked;
}

// manualTokens is a token function whose calls the test answers.
function manualTokens() {
  const calls = [];
  return { calls, token: () => new Promise((resolve, reject) => calls.push({ resolve, reject })) };
}

test('the client pauses 700 ms after its last handle, and a change of screens costs nothing', async (t) => {
  const w = world(t);
  const k = w.client({ token: () => 't' });
  const [screen, worker] = [k.keepConnected(), k.keepConnected()];
  await worker.release();
  await worker.release();
  await k.pause();
  await w.pass(5000);
  const rotation = track(screen.release());
  await w.pass(699);
  const next = k.keepConnected();
  await w.pass(5000);
  assert.deepEqual([k.state, rotation.isDone, w.sockets.length, w.auths.length], ['live', true, 1, 1]);
  const released = track(next.release());
  await w.pass(699);
  assert.deepEqual([k.state, released.isDone], ['live', false]);
  await w.pass(1);
  assert.deepEqual([k.state, released.isDone, w.open.length], ['paused', true, 0]);
  k.keepConnected();
  await w.pass(0);
  assert.equal(k.state, 'live');
});

for (const [call, state] of [['resume', 'live'], ['pause', 'paused'], ['close', 'closed']]) {
  test(`${call} ends the delay after the last handle`, async (t) => {
    const w = world(t);
    const k = w.client();
    await w.pass(0);
    const released = track(k.keepConnected().release());
    k[call]();
    await w.pass(0);
    assert.deepEqual([k.state, released.isDone], [state, true]);
    await w.pass(5000);
    assert.equal(k.state, state);
  });
}

for (const [end, ms] of [['time', 5000], ['resume', 0], ['keepConnected', 0], ['close', 0], ['logout', 0]]) {
  test(`a pause that waits for a token ends by ${end}`, async (t) => {
    const w = world(t);
    const k = w.client({ token: manualTokens().token });
    track(k.publish('/t/a', 1));
    const pauses = [track(k.pause()), track(k.pause())];
    await w.pass(0);
    assert.equal(pauses[0].isDone, false);
    k[end]?.();
    await w.pass(ms);
    assert.deepEqual(pauses, [{ isDone: true }, { isDone: true }]);
  });
}

// Closing fails the waiting publishes, which ends the pause. That once made the state `paused`, so `resume` connected again.
test('a client that is closed while a pause sends stays closed', async (t) => {
  const w = world(t);
  const k = w.client();
  await w.pass(0);
  w.sockets[0].isDead = true;
  track(k.publish('/t/a', 1));
  track(k.pause());
  let pauses = 0;
  k.on('paused', () => pauses++);
  await k.close();
  k.resume();
  await w.pass(5000);
  assert.deepEqual([k.state, pauses, w.open.length], ['closed', 0, 0]);
});

// visitPhases takes a client through each of its phases. The listener that is called as number `at` calls the method `call`.
// It returns whether there were that many.
async function visitPhases(w, { auth, call, at }) {
  Object.assign(w, { auth, sockets: [] });
  let token = jwt('anna');
  const k = w.client({ token: () => token });
  const heard = [];
  const wrong = [];
  let announced;
  let lastCall;
  const act = (method) => {
    lastCall = method;
    k[method]();
  };
  const hear = (what) => heard.push(what) === at && act(call);
  for (const state of ['connecting', 'live', 'paused']) {
    k.on(state, () => {
      announced = state;
      if (k.state !== state) wrong.push(`the event ${state} in the state ${k.state}`);
    });
  }
  for (const event of ['connecting', 'live', 'paused', 'denied', 'pending', 'refused']) k.on(event, () => hear(event));
  const s = k.subscribe('/t/*');
  for (const event of ['connecting', 'denied']) s.on(event, () => hear(`subscription ${event}`));
  // A list needs a second connection beside a subscription to the same topic.
  k.list('/t/*').subscribe(() => hear('list'));
  const cut = () => w.open.forEach((ws) => ws.cut());
  const publishInVain = () => {
    for (const ws of w.open) ws.isDead = true;
    track(k.publish('/t/a', 1));
  };
  const pause = () => act('pause');
  const resume = () => act('resume');
  const useToken = (next) => () => (token = next);
  for (const steps of [[], [cut], [pause], [resume], [publishInVain, pause], [resume], [useToken(undefined), cut], [useToken(jwt('anna'))], [resume]]) {
    for (const step of steps) step();
    await w.pass(20_000);
    const mayAskForToken = auth === 'required' && !token;
    if (lastCall === 'pause' && !['paused', 'closed'].includes(k.state)) wrong.push(`it is ${k.state} although it was paused`);
    if (k.state === 'connecting' && !mayAskForToken) wrong.push('it stays connecting');
    const needed = s.state === 'denied' ? 1 : 2;
    if (k.state === 'live' ? w.open.length < needed : w.open.length > 0) wrong.push(`it is ${k.state} with ${w.open.length} connections`);
    if (['live', 'paused'].includes(k.state) && announced !== k.state) wrong.push(`it is ${k.state} after the event ${announced}`);
    assert.deepEqual(wrong, [], `${call} in listener ${at} of: ${heard.join(', ')}`);
  }
  await k.close();
  return heard.length >= at;
}

for (const auth of ['optional', 'required']) {
  for (const call of ['close', 'pause', 'resume']) {
    test(`state, events and connections agree whichever listener calls ${call}, with ${auth} tokens`, async (t) => {
      const w = world(t);
      t.mock.method(Math, 'random', () => 0.5);
      let at = 1;
      while (await visitPhases(w, { auth, call, at })) at++;
      assert.ok(at > 20, `only ${at} listeners were called`);
    });
  }
}

test('a change of the network reconnects at once, but ends no pause and respects retry_ms', async (t) => {
  const w = world(t);
  const k = w.client();
  const list = k.list('/t/*');
  list.subscribe(() => {});
  await w.pass(1000);
  assert.equal(list.get().isLive, true);
  w.sockets[0].isDead = true;
  w.down.add('ws://a/ws');
  k.networkChanged();
  await w.pass(0);
  assert.equal(list.get().isLive, false);
  await w.pass(60_000);
  w.down.clear();
  k.networkChanged();
  await w.pass(0);
  assert.equal(k.state, 'live');

  w.open[0].say({ op: 'bye', retry_ms: 3000 });
  await w.pass(0);
  k.networkChanged();
  await w.pass(2999);
  assert.equal(k.state, 'connecting');
  await w.pass(1);

  w.open[0].isDead = true;
  track(k.publish('/t/a', 1));
  const paused = track(k.pause());
  k.networkChanged();
  await w.pass(0);
  assert.deepEqual([w.pubs, paused.isDone], [[1], true]);
  k.networkChanged();
  await w.pass(60_000);
  assert.deepEqual([k.state, w.open.length], ['paused', 0]);
});

test('a change of the network does not start a client that nobody has used', async (t) => {
  const w = world(t);
  const { calls, token } = manualTokens();
  w.client({ WebSocket: undefined, token }).networkChanged();
  await w.pass(1000);
  assert.equal(calls.length, 0);
});

test('a page that opens hidden pauses', async (t) => {
  const w = world(t);
  const show = usePage(t, 'hidden');
  const k = w.client();
  await w.pass(59_999);
  assert.equal(k.state, 'live');
  await w.pass(1);
  show('hidden', 'online');
  assert.equal(k.state, 'paused');
  show('visible');
  await w.pass(0);
  assert.equal(k.state, 'live');
});

test('a visible page outlasts the last handle, and a handle outlasts a hidden page', async (t) => {
  const w = world(t);
  const show = usePage(t, 'visible');
  const k = w.client();
  await k.keepConnected().release();
  await w.pass(5000);
  const handle = k.keepConnected();
  show('hidden');
  await w.pass(120_000);
  assert.deepEqual([k.state, w.sockets.length], ['live', 1]);
  handle.release();
  await w.pass(700);
  assert.equal(k.state, 'paused');
});

for (const when of ['before', 'after']) {
  test(`a tab that pauses ${when} another one closes leaves its publish to a connected tab`, async (t) => {
    const w = world(t);
    useLocks(t);
    const store = memoryStore();
    w.down.add('ws://a/ws');
    const first = w.client({ store });
    track(first.publish('/t/a', 1));
    await w.pass(100);
    const hidden = w.client({ store });
    await w.pass(100);
    if (when === 'before') await hidden.pause();
    await first.close();
    await w.pass(100);
    hidden.pause();
    await w.pass(5000);
    const reloaded = w.client({ store });
    await w.pass(100);
    assert.equal(reloaded.pending.length, 1);
    w.down.clear();
    await w.pass(20_000);
    assert.deepEqual([w.pubs, reloaded.pending, hidden.pending, hidden.state], [[1], [], [], 'paused']);
  });
}

test('a connected tab learns of a publish that a paused tab has found, and only one of two tabs sends it', async (t) => {
  const w = world(t);
  useLocks(t);
  const store = memoryStore();
  const leave = async (value) => {
    const k = w.client({ store });
    k.pause();
    track(k.publish('/t/a', value));
    await k.close();
  };
  const visible = w.client({ store });
  await w.pass(100);
  await leave(1);
  w.client({ store }).pause();
  await w.pass(100);
  assert.deepEqual(w.pubs, [1]);

  await visible.close();
  await leave(2);
  w.down.add('ws://a/ws');
  const tabs = [w.client({ store }), w.client({ store })];
  await w.pass(100);
  assert.deepEqual(tabs.map((k) => k.pending.length), [1, 1]);
  w.down.clear();
  w.refuse = ({ op }) => op === 'pub' && w.pubs.push(2) && { code: 'rate_limited', retry_ms: 1000 };
  for (const k of tabs) k.networkChanged();
  await w.pass(100);
  assert.deepEqual(w.pubs, [1, 2]);
});

test('a token function that hangs is reported after a minute, and called again', async (t) => {
  const w = world(t);
  const { calls, token } = manualTokens();
  const k = w.client({ token });
  const errors = [];
  k.on('connecting', ({ error }) => errors.push(error.message));
  await w.pass(59_999);
  assert.deepEqual([calls.length, errors], [1, []]);
  await w.pass(1000);
  assert.match(errors.join(), /has not returned for a minute/);
  calls[1].resolve('t');
  await w.pass(0);
  assert.equal(k.state, 'live');
});

for (const call of ['resume', 'networkChanged', 'keepConnected']) {
  test(`${call} replaces a call for a token after five seconds, and its late answer is ignored`, async (t) => {
    const w = world(t);
    const { calls, token } = manualTokens();
    const k = w.client({ token });
    const errors = [];
    k.on('error', (error) => errors.push(error.code));
    await w.pass(6000);
    if (call === 'keepConnected') await k.pause();
    k[call]();
    calls[1].resolve(jwt('ben'));
    await w.pass(0);
    calls[0].resolve(jwt('anna'));
    await w.pass(0);
    assert.deepEqual([k.state, w.auths, errors], ['live', [jwt('ben')], []]);
  });
}

test('a younger call is replaced when it turns five seconds old, unless the client has paused', async (t) => {
  const w = world(t);
  const { calls, token } = manualTokens();
  const k = w.client({ token });
  await w.pass(1000);
  k.networkChanged();
  await w.pass(3999);
  assert.equal(calls.length, 1);
  await w.pass(1);
  k.networkChanged();
  await k.pause();
  await w.pass(120_000);
  assert.equal(calls.length, 2);
});

test('a handle cuts the backoff short', async (t) => {
  const w = world(t);
  w.down.add('ws://a/ws');
  const k = w.client();
  await w.pass(60_000);
  w.down.clear();
  k.keepConnected();
  await w.pass(0);
  assert.equal(k.state, 'live');
});

test('a slow login counts while no later call has answered, but its null does not', async (t) => {
  const w = world(t);
  w.auth = 'required';
  const { calls, token } = manualTokens();
  const k = w.client({ token });
  for (let i = 0; i < 2; i++) {
    await w.pass(6000);
    k.resume();
  }
  calls[0].resolve(null);
  await w.pass(0);
  assert.equal(k.state, 'connecting');
  calls[1].resolve('t');
  await w.pass(0);
  assert.deepEqual([k.state, calls.length], ['live', 3]);
});

test('a renewal that hangs is tried again', async (t) => {
  const w = world(t);
  const { calls, token } = manualTokens();
  w.client({ token });
  await w.pass(0);
  calls[0].resolve('one');
  await w.pass(0);
  w.open[0].say({ op: 'expiring' });
  await w.pass(65_000);
  calls[2].resolve('two');
  await w.pass(0);
  assert.deepEqual([w.auths, w.sockets.length], [['one', 'two'], 1]);
});

test('a handle asks again after there was no token', async (t) => {
  const w = world(t);
  w.auth = 'required';
  const tokens = [null, 't'];
  const k = w.client({ token: () => tokens.shift() });
  k.keepConnected();
  await w.pass(1000);
  assert.equal(k.state, 'paused');
  k.keepConnected();
  await w.pass(0);
  assert.equal(k.state, 'live');
});

test('refused lists share their tokens', async (t) => {
  const w = world(t);
  let calls = 0;
  const k = w.client({ token: () => `t${++calls}` });
  w.refuse = ({ op }) => op === 'sub' && { code: 'forbidden' };
  const lists = Array.from({ length: 60 }, (_, i) => k.list(`/t/${i}/*`));
  for (const list of lists) list.subscribe(() => {});
  await w.pass(30_000);
  assert.ok(calls >= 5 && calls <= 8, `${calls} calls`); // One list alone makes 5 or 6.
  const before = calls;
  w.refuse = ({ op }) => op === 'sub' && w.auths.length === before && { code: 'forbidden' };
  await w.pass(70_000);
  assert.ok(lists.every((list) => list.get().isLive));
});

for (const call of ['resume', 'keepConnected']) {
  test(`after ${call}, refused lists ask at once with one token that is newer than the call`, async (t) => {
    const w = world(t);
    let role = 'guest';
    const k = w.client({ token: () => role });
    w.refuse = ({ op }) => op === 'sub' && w.auths.at(-1) !== 'member' && { code: 'forbidden' };
    const lists = Array.from({ length: 20 }, (_, i) => k.list(`/t/${i}/*`));
    for (const list of lists) list.subscribe(() => {});
    await w.pass(100_000);
    w.open[0].say({ op: 'expiring' }); // This renewal is newer than each refusal, but older than the permission.
    await w.pass(1);
    role = 'member';
    if (call === 'keepConnected') await k.pause();
    k[call]();
    await w.pass(300);
    assert.deepEqual([lists.filter((list) => list.get().isLive).length, w.auths.filter((token) => token === role).length], [20, 1]);
  });
}

test('a rolling restart leaves the clients spread over the nodes', async (t) => {
  const w = world(t);
  let seed = 1;
  t.mock.method(Math, 'random', () => (seed = (seed * 48271) % 0x7fffffff) / 0x7fffffff);
  const nodes = ['ws://a/ws', 'ws://b/ws', 'ws://c/ws'];
  for (let i = 0; i < 300; i++) w.client({ nodes });
  await w.pass(0);
  for (const url of nodes) {
    w.down = new Set([url]);
    for (const ws of w.open) if (ws.url === url) ws.cut();
    await w.pass(5000);
  }
  const counts = nodes.map((url) => w.open.filter((ws) => ws.url === url).length);
  assert.equal(w.open.length, 300);
  assert.ok(Math.max(...counts) <= 200, counts.join());
});

test('each address is tried once before any is tried twice', async (t) => {
  const w = world(t);
  const nodes = ['a', 'b', 'c', 'd', 'e'].map((name) => `ws://${name}/ws`);
  w.down = new Set(nodes);
  w.client({ nodes, backoffCapMs: 10 });
  await w.pass(500);
  const urls = w.sockets.map(({ url }) => url);
  for (let i = 0; i < 40; i += 5) assert.deepEqual(urls.slice(i, i + 5).sort(), nodes);
  assert.ok(urls.every((url, i) => url !== urls[i - 1]));
});

// React Native on Android fires no timer in the background.
for (const [network, prepare, want] of [
  ['a good network', () => {}, [1, 2]],
  ['a dead socket', (w) => (w.open[0].isDead = true), [1, 2]],
  ['a node that is down', (w) => w.down.add('ws://b/ws'), [1, 2]],
  ['no network', (w) => (w.down = new Set(['ws://a/ws', 'ws://b/ws'])), []],
  ['an expired token', (w) => (w.refuse = ({ op }) => op === 'auth' && { code: 'unauthenticated' }), []],
]) {
  test(`without timers, a pause ends with ${network}`, async (t) => {
    const w = world(t);
    setGlobal(t, 'navigator', { product: 'ReactNative' });
    const { calls, token } = manualTokens();
    const k = w.client({ nodes: ['ws://a/ws', 'ws://b/ws'], inOrder: true, token, store: memoryStore(), storeKey: 'anna' });
    k.on('denied', () => assert.fail('the user is still logged in'));
    const handle = k.keepConnected();
    await w.pass(0);
    calls[0].resolve('t');
    await w.pass(100);
    w.timersRun = false;
    prepare(w);
    for (const n of [1, 2]) track(k.publish('/t/a', n));
    const released = track(handle.release());
    await w.pass(0);
    assert.deepEqual([w.pubs, released.isDone, k.state, w.open.length, calls.length], [want, true, 'paused', 0, 1]);
    assert.equal(k.pending.filter((p) => p.isStored).length, 2 - want.length);
  });
}

test('without timers, a heartbeat ends a pause whose publish is put off', async (t) => {
  const w = world(t);
  setGlobal(t, 'navigator', { product: 'ReactNative' });
  const k = w.client();
  await w.pass(0);
  w.timersRun = false;
  w.refuse = ({ op }) => op === 'pub' && { code: 'rate_limited', retry_ms: 100 };
  track(k.publish('/t/a', 1));
  const paused = track(k.pause());
  await w.pass(25_000);
  w.open[0].say({ op: 'hb' });
  await w.pass(0);
  assert.deepEqual([paused.isDone, w.open.length], [true, 0]);
});

test('the reason of a failed connection may come with the close event', async (t) => {
  const w = world(t);
  const k = w.client();
  await w.pass(0);
  const errors = [];
  k.on('connecting', ({ error }) => errors.push(error.message));
  w.open[0].onerror({});
  w.open[0].onclose({ code: 1006, reason: 'Software caused connection abort' });
  await w.pass(0);
  assert.deepEqual(errors, ['Software caused connection abort']);
});

test('AsyncStorage gets the small limit in each of its versions', (t) => {
  const w = world(t);
  const limit = (method) => w.client({ store: { ...memoryStore(), [method]: () => {} } })._settings.maxStoreBytes;
  assert.deepEqual(['multiGet', 'getMany', 'other'].map(limit), [4e6, 4e6, 50e6]);
});
