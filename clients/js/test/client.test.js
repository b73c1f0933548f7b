import assert from 'node:assert/strict';
import { once as listening } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import WebSocket from 'ws';
import { Tidewire, TidewireError } from 'tidewire';
import { accept as acceptOf, eventually, once, stand } from './support/stand.js';

const code = (c) => (e) => e instanceof TidewireError && e.code === c;

test('options that cannot work are refused', () => {
  for (const nodes of [undefined, [], [''], [' '], [undefined], [null], ['ftp://host:1'], ['ws://'], ['a b:1'], ['ws://u:p@h']]) {
    assert.throws(() => new Tidewire({ nodes, WebSocket }), TypeError, JSON.stringify(nodes));
  }
});

test('nodes in every form', async (t) => {
  const urls = [];
  class Deaf {
    constructor(url, protocol) {
      urls.push(`${url} ${protocol}`);
      if (url === 'ws://h:2/ws') throw new Error('the page has TLS');
      queueMicrotask(() => this.onclose({ code: 1006, reason: '' }));
    }
    close() {}
  }
  const nodes = [
    'h:1', 'ws://h:2', 'wss://h', 'https://h/', 'http://h:5/live', '[::1]:6', 'h', ' h:7 ', 'https://h/live/', 'ws://h/a/b/', 'h:8/live/', 'h/live/',
  ];
  const k = new Tidewire({ nodes, WebSocket: Deaf, inOrder: true, backoffBaseMs: 0 });
  t.after(() => k.close());
  await eventually('each is tried', () => urls.length >= nodes.length);
  assert.deepEqual(urls.slice(0, nodes.length).map((u) => u.split(' ')[0]), [
    'ws://h:1/ws', 'ws://h:2/ws', 'wss://h/ws', 'wss://h/ws', 'ws://h:5/live', 'ws://[::1]:6/ws', 'wss://h/ws', 'ws://h:7/ws', 'wss://h/live/ws', 'ws://h/a/b/',
    'ws://h:8/live/ws', 'wss://h/live/ws',
  ]);
  assert.ok(urls.every((u) => u.endsWith(' tidewire.v1.json')));
});

test('location.host is an address, with a port and without; a page with TLS connects with it', async (t) => {
  t.after(() => delete globalThis.location);
  for (const [page, want] of [
    ['https://example.com/app', 'wss://example.com/ws'], ['http://example.com/app', 'ws://example.com/ws'],
    ['http://localhost:5173/', 'ws://localhost:5173/ws'], ['https://example.com:8443/', 'wss://example.com:8443/ws'],
  ]) {
    globalThis.location = new URL(page);
    const dialled = await new Promise((resolve) => {
      class Deaf {
        constructor(url) {
          resolve(url);
        }
        close() {}
      }
      const k = new Tidewire({ nodes: [location.host], WebSocket: Deaf });
      t.after(() => k.close());
    });
    assert.equal(dialled, want);
  }
});

test('waits grow with full jitter up to the cap, and start over after a connection that worked', async (t) => {
  const random = t.mock.method(Math, 'random', () => 0.999999);
  const waits = [];
  let refuse = true;
  const sockets = [];
  class Flaky {
    constructor() {
      sockets.push(this);
      queueMicrotask(() => {
        if (refuse) this.onclose({ code: 1006, reason: '' });
        else for (const f of [{ op: 'welcome', version: 1, node: 'n', session: 's' }, { op: 'hb' }]) this.onmessage({ data: JSON.stringify(f) });
      });
    }
    send() {}
    close() {}
  }
  const k = new Tidewire({ nodes: ['h:1'], WebSocket: Flaky, backoffBaseMs: 1, backoffCapMs: 20 });
  t.after(() => k.close());
  k.on('connecting', ({ retryMs }) => waits.push(Math.ceil(retryMs)));
  await eventually('seven failures', () => waits.length >= 7);
  refuse = false;
  await once(k, 'live');
  const before = waits.length;
  sockets.at(-1).onclose({ code: 1006, reason: '' });
  assert.deepEqual(waits.slice(0, 7), [1, 2, 4, 8, 16, 20, 20]);
  assert.equal(waits[before], 1);
  random.mock.restore();
});

test('publishes: limited in number and size, cancelled by a signal, refused after close', async (t) => {
  const { k, accept } = await stand(t, { maxPublishes: 3, maxPublishBytes: 500 });
  await assert.rejects(k.publish('/a', 'x'.repeat(500)), code('too_large'));
  await assert.rejects(k.publish('/a', 'x', { mid: 'é'.repeat(65) }), code('bad_request'));
  await assert.rejects(k.publish('/a', undefined), TypeError);
  await assert.rejects(k.publish('/a', 'x', { signal: AbortSignal.abort() }), code('aborted'));
  const unsent = new AbortController();
  const u = k.publish('/a', 'never sent', { signal: unsent.signal });
  unsent.abort();
  await assert.rejects(u, code('aborted'));

  const n = await accept();
  const sent = new AbortController();
  const value = { n: 1 };
  const p = k.publish('/a', value, { signal: sent.signal });
  value.n = 2; // changing the value afterwards has no effect
  const q = k.publish('/a', 'q');
  const r = k.publish('/b', 'r');
  await assert.rejects(k.publish('/a', 'one too many'), code('queue_full'));
  const first = await n.hear('pub');
  assert.deepEqual(first.data, { n: 1 });
  sent.abort();
  await assert.rejects(p, (e) => code('uncertain')(e) && e.mid === first.mid);
  for (let i = 0; i < 2; i++) {
    const pub = await n.hear('pub');
    assert.notEqual(pub.text, 'never sent');
    n.say({ op: 'acked', id: pub.id, partition: 0, offset: i, pos: [0, 1, i] });
  }
  assert.deepEqual((await q).duplicate, false);
  assert.deepEqual((await r).position?.length, 3);
  const repeated = k.publish('/a', 'x');
  n.say({ op: 'error', id: (await n.hear('pub')).id, code: 'unavailable', message: 'wait', retry_ms: 1 });
  n.say({ op: 'error', id: (await n.hear('pub')).id, code: 'forbidden', message: 'not you' });
  await assert.rejects(repeated, (e) => code('uncertain')(e) && e.cause.code === 'forbidden' && e.message.startsWith('not you'));
  const last = k.publish('/a', 'x');
  void k.close();
  await assert.rejects(last, (e) => ['closed', 'uncertain'].includes(e.code));
  await assert.rejects(k.publish('/a', 'x'), code('closed'));
  assert.throws(() => k.subscribe('/a'), code('closed'));
});

test('the token function is called again if it fails or its token is refused, and only when a token is needed', async (t) => {
  let asked = 0;
  const denied = [];
  const { k, accept } = await stand(t, {
    token: async () => {
      if (++asked === 1) throw new Error('the session service is away');
      return `t${asked}`;
    },
  });
  k.on('denied', (e) => denied.push(e.code));
  const two = await accept(); // the client does not connect without a token
  const auth = await two.hear('auth');
  assert.equal(auth.token, 't2');
  two.say({ op: 'error', id: auth.id, code: 'unauthenticated', message: 'expired' });
  const three = await accept();
  const again = await three.hear('auth');
  assert.equal(again.token, 't3');
  three.say({ op: 'authed', id: again.id, expires: null });
  await eventually('live', () => k.state === 'live');
  assert.deepEqual(denied, ['unauthenticated']);
  // An op is refused as unauthenticated: the token has expired while the connection was open.
  const p = k.publish('/a', 'x');
  const pub = await three.hear('pub');
  three.say({ op: 'error', id: pub.id, code: 'unauthenticated', message: 'expired' });
  const four = await accept();
  const auth4 = await four.hear('auth');
  four.say({ op: 'authed', id: auth4.id, expires: null });
  const same = await four.hear('pub');
  assert.equal(same.mid, pub.mid);
  four.say({ op: 'acked', id: same.id, partition: 0, offset: 0 });
  await p;
});

// For example token: () => localStorage.getItem('token') if nobody is logged in.
for (const token of [null, undefined, '', () => null, async () => null, () => undefined, () => '']) {
  test(`${JSON.stringify(token) ?? token} counts as no token`, async (t) => {
    const { k, accept } = await stand(t, { token });
    const n = await accept(); // a node that lets everybody read
    k.subscribe('/a');
    await n.subbed(); // without auth before it
    assert.equal(k.state, 'live');
  });
}

test('a token may take longer than a server waits: the client gets it before it connects, and only once', async (t) => {
  let asked = 0;
  let dialledEarly;
  const { k, accept, nodes } = await stand(t, {
    token: async () => {
      asked++;
      await new Promise((r) => setTimeout(r, 400));
      dialledEarly ??= nodes[0].accepted.items.length;
      return 'slow';
    },
  });
  const got = k.subscribe('/a');
  k.resume(); // as an app does when it becomes visible
  const n = await accept(0, { auth: 'required' });
  const auth = await n.hear('auth');
  assert.deepEqual([auth.token, asked, dialledEarly], ['slow', 1, 0]);
  n.say({ op: 'authed', id: auth.id, expires: null });
  await n.subbed();
  await eventually('it is served', () => got.vector);
  // If the connection breaks before the client has sent its token, it uses the token for the next
  // connection.
  n.conn.ws.terminate();
  await eventually('it asks again', () => asked === 2);
  (await nodes[0].accepted.next('a connection')).conn.ws.terminate();
  assert.equal((await (await accept(0, { auth: 'required' })).hear('auth')).token, 'slow');
  assert.equal(asked, 2);
});

test('without a login, where everything needs a token, the client reports it once, and continues after a login', async (t) => {
  let token = null;
  const told = [];
  const { k, accept, nodes } = await stand(t, { token: () => token });
  for (const e of ['denied', 'paused', 'live']) k.on(e, (v) => told.push([e, v?.code]));
  const s = k.subscribe('/a');
  const p = k.publish('/a', 1);
  s.on('denied', (e) => told.push(['subscription', e.code]));
  await accept(0, { auth: 'required' });
  await assert.rejects(p, code('unauthenticated'));
  await eventually('all is told', () => told.length === 3);
  assert.deepEqual(told.splice(0), [['subscription', 'unauthenticated'], ['paused', undefined], ['denied', 'unauthenticated']]);
  assert.deepEqual([s.state, k.state], ['denied', 'paused']);
  await new Promise((r) => setTimeout(r, 100)); // over four times the longest wait
  assert.equal(nodes[0].accepted.items.length, 0);
  token = 't';
  const mine = k.subscribe('/a');
  const n = await accept(0, { auth: 'required' });
  const auth = await n.hear('auth');
  assert.equal(auth.token, 't');
  n.say({ op: 'authed', id: auth.id, expires: null });
  await n.subbed();
  await eventually('it is served', () => mine.vector);
  assert.deepEqual(told, [['live', undefined]]);
});

test('an app that subscribes again whenever it is denied does not flood the cluster', async (t) => {
  const { k, nodes } = await stand(t, { token: () => null, backoffBaseMs: 20, backoffCapMs: 10_000 });
  t.mock.method(Math, 'random', () => 0.99);
  const again = () => k.subscribe('/a').on('denied', () => queueMicrotask(again));
  again();
  const took = [];
  for (let i = 0; i < 5; i++) {
    await acceptOf(nodes[0], { auth: 'required' });
    took.push(performance.now());
  }
  assert.ok(took[4] - took[3] > 100, `${took}`);
});

test('an option that is null has its default', async (t) => {
  const { k, accept } = await stand(t, { maxPublishes: null, connectTimeoutMs: null, hiddenMs: null });
  void k.publish('/a', 'x').catch(() => {});
  await (await accept()).hear('pub');
});

test('frames that arrive while the process is blocked count as signs of life', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept(0, { heartbeat_ms: 1000 });
  await eventually('live', () => k.state === 'live');
  await new Promise(setImmediate); // timers come next, and then what the sockets have
  n.say({ op: 'hb' });
  for (const end = Date.now() + 2200; Date.now() < end; ); // over twice heartbeat_ms
  await new Promise((r) => setTimeout(r, 10));
  void k.publish('/a', 'x').catch(() => {});
  await n.hear('pub'); // on the same connection
});

test('a pong that arrives while the process is blocked counts too', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept();
  await eventually('live', () => k.state === 'live');
  k._settings.connectTimeoutMs = 1000; // A slow machine may need longer to connect.
  const answered = new Promise((resolve) => n.conn.ws.once('message', resolve)).then(() => {
    for (const end = Date.now() + 600; Date.now() < end; ); // over half of connectTimeoutMs
  });
  k.resume();
  await answered;
  await new Promise((r) => setTimeout(r, 10));
  void k.publish('/a', 'x').catch(() => {});
  await n.hear('pub'); // on the same connection
});

test('pause and resume', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/a');
  const n = await accept();
  await n.subbed();
  const paused = once(k, 'paused');
  k.pause();
  await paused;
  await n.conn.closed.next('the connection ends');
  assert.equal(k.state, 'paused');
  assert.equal(k.node, undefined);
  const p = k.publish('/a', 'x');
  const t1 = k.subscribe('/b');
  k.resume();
  const m = await accept();
  const ops = [await m.conn.ops.next('sub'), await m.conn.ops.next('sub'), await m.conn.ops.next('pub')].map((x) => x.op.op);
  assert.deepEqual(ops.sort(), ['pub', 'sub', 'sub']);
  void k.close();
  await assert.rejects(p, code('uncertain'));
  assert.equal(s.state, 'closed');
  assert.equal(t1.state, 'closed');
});

test('resume connects at once instead of waiting, but never sooner than the server asked for', async (t) => {
  const { k, accept } = await stand(t, { backoffBaseMs: 3_600_000, backoffCapMs: 3_600_000 });
  const n = await accept();
  await eventually('live', () => k.state === 'live');
  n.conn.ws.terminate();
  await once(k, 'connecting');
  k.resume();
  const m = await accept();
  await eventually('live', () => k.state === 'live');
  m.say({ op: 'bye', reason: 'draining', retry_ms: 200 });
  const left = performance.now();
  m.conn.ws.close(1001);
  await once(k, 'connecting');
  k.resume();
  await accept();
  assert.ok(performance.now() - left >= 198, 'too soon');
});

test('resume notices that a connection is dead', async (t) => {
  const { k, accept, nodes } = await stand(t, { connectTimeoutMs: 4000 });
  const n = await accept(0, { heartbeat_ms: 600_000 });
  await eventually('live', () => k.state === 'live');
  n.conn.ws.removeAllListeners('message'); // the node does not read or answer any more
  k.resume();
  await acceptOf(nodes[0]);
});

test('a page that is hidden pauses, and resumes as soon as it is visible or online', async (t) => {
  const page = new EventTarget();
  page.visibilityState = 'visible';
  const win = new EventTarget();
  globalThis.document = page;
  for (const f of ['addEventListener', 'removeEventListener']) globalThis[f] = win[f].bind(win);
  const kept = new Map();
  const { k, accept } = await stand(t, { hiddenMs: 30 });
  t.after(() => {
    delete globalThis.document;
    delete globalThis.addEventListener;
    delete globalThis.removeEventListener;
  });
  const s = k.subscribe('/a', { storage: { getItem: () => null, setItem: (key, v) => void kept.set(key, v) } });
  s.on('message', () => {});
  const n = await accept();
  await n.subbed();
  n.msg('/a', 1);
  await eventually('the message', () => s.vector?.[0][2] === 1);
  win.dispatchEvent(new Event('pagehide'));
  assert.equal(kept.get('tidewire:/a'), '[[0,1,1]]'); // at once: the page may be gone
  page.visibilityState = 'hidden';
  const p = k.publish('/a', 'x');
  page.dispatchEvent(new Event('visibilitychange'));
  const pub = await n.hear('pub');
  await new Promise((r) => setTimeout(r, 60));
  assert.equal(k.state, 'live'); // because a publish is not acknowledged yet
  n.say({ op: 'acked', id: pub.id, partition: 0, offset: 0 });
  await p;
  await eventually('it pauses', () => k.state === 'paused');
  win.dispatchEvent(new Event('online')); // the page is still hidden
  assert.equal(k.state, 'paused');
  page.visibilityState = 'visible';
  page.dispatchEvent(new Event('visibilitychange'));
  const m = await accept();
  assert.deepEqual((await m.subbed([[0, 1, 1]])).resume, [[0, 1, 1]]);
  // The page is visible again: the client checks whether the connection still works.
  page.dispatchEvent(new Event('visibilitychange'));
  await eventually('a ping is answered', () => m.conn.pings === 1);
  assert.equal(k.state, 'live');
  // On a new network the old connection is dead, even if it seems open. The client does not wait
  // for a timer to notice it.
  const timers = globalThis.setTimeout;
  globalThis.setTimeout = () => 0;
  win.dispatchEvent(new Event('online'));
  globalThis.setTimeout = timers;
  await m.conn.closed.next('the connection ends');
  const o = await accept();
  assert.deepEqual((await o.subbed([[0, 1, 1]])).resume, [[0, 1, 1]]);
});

test('a page learns that its origin may not connect, and what to set', async (t) => {
  let asked = 0;
  const node = createServer((request, response) => {
    asked++;
    response.writeHead(403, { 'Content-Type': 'application/json' }).end(JSON.stringify({ op: 'error', code: 'forbidden', message: `pages of ${request.headers.origin} may not connect` }));
  }).listen(0, '127.0.0.1');
  await listening(node, 'listening');
  t.after(() => node.close());
  globalThis.document = {};
  t.after(() => delete globalThis.document);
  const told = [];
  t.mock.method(console, 'error', (text) => told.push(text));
  t.mock.method(globalThis, 'fetch', ((f) => (url) => f(url, { headers: { origin: 'http://shop.example' } }))(globalThis.fetch));
  // A browser closes the WebSocket without a reason.
  class Refused {
    constructor() {
      setTimeout(() => {
        this.onerror({});
        this.onclose?.({ code: 1006, reason: '' });
      });
    }
    close() {}
  }
  const k = new Tidewire({ nodes: [`127.0.0.1:${node.address().port}`], WebSocket: Refused, backoffBaseMs: 1, backoffCapMs: 5 });
  t.after(() => k.close());
  for (let i = 0; i < 3; i++) {
    const { error } = await once(k, 'connecting');
    assert.deepEqual([error.code, error.message], ['forbidden', 'pages of http://shop.example may not connect']);
  }
  assert.deepEqual([asked, told], [1, ['tidewire: pages of http://shop.example may not connect']]);
});

// React Native on Android ignores close() until the socket is open.
test('a socket that was closed while it connected is closed when it opens', async () => {
  const sockets = [];
  class Android {
    isOpen = false;
    closed = false;
    constructor() {
      sockets.push(this);
    }
    close() {
      this.closed = this.isOpen;
    }
  }
  const k = new Tidewire({ nodes: ['h:1'], WebSocket: Android });
  await eventually('it connects', () => sockets.length === 1);
  await k.close();
  assert.equal(sockets[0].closed, false);
  sockets[0].isOpen = true;
  sockets[0].onopen({});
  assert.equal(sockets[0].closed, true);
});

test('the error of a connection that was never welcomed says that WebSockets may be blocked', async () => {
  const welcome = JSON.stringify({ op: 'welcome', version: 1, node: 'n', session: 's' });
  const hint = ' (no node is reachable, or the network or a proxy blocks WebSockets)';
  for (const [happen, want] of [
    [(ws) => ws.onerror({}), `the connection failed${hint}`],
    [(ws) => ws.onerror({ message: 'Unexpected server response: 426' }), `Unexpected server response: 426${hint}`],
    [() => {}, `nothing heard in time${hint}`],
    [(ws) => [ws.onmessage({ data: welcome }), ws.onerror({})], 'the connection failed'],
  ]) {
    class Blocked {
      constructor() {
        queueMicrotask(() => happen(this));
      }
      close() {}
    }
    const k = new Tidewire({ nodes: ['h:1'], WebSocket: Blocked, connectTimeoutMs: 20 });
    const { error } = await once(k, 'connecting');
    await k.close();
    assert.equal(error.message, want);
  }
});
