// Runs one scenario (clients/README.md) against this client.
import assert from 'node:assert/strict';
import WebSocket from 'ws';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Tidewire } from '../../dist/index.js';
import { fill, match } from './match.js';
import { eventually, Queue } from './queue.js';
import { Node } from './server.js';
import { memoryStore, unkey } from './table.js';

const SLACK_MS = 10_000; // Scenarios skip hours, of which a client takes a thousandth for clock drift.

const b64 = (bytes) => Buffer.from(bytes).toString('base64');

// told has the events of the client in the words of the protocol.
const told = {
  message: (m) => ['msg', {
    subject: m.subject, pos: m.position, ts: m.timestamp,
    ...(m.kind === 'json' ? { data: m.value } : m.kind === 'text' ? { text: m.value } : m.kind === 'bytes' ? { b64: b64(m.value) } : { null: true, left: m.left }),
    headers: Object.fromEntries(Object.entries(m.headers).map(([k, v]) => [k, typeof v === 'string' ? v : { b64: b64(v) }])),
  }],
  live: () => ['live', {}],
  recovered: (r) => ['recovered', r],
  gap: (g) => ['gap', g],
  denied: (e) => ['denied', { code: e.code }],
};

const progressOf = (s) => ({ has_earlier: s.hasEarlier ?? null, last_limited: s.lastLimited ?? null });

const valueOf = (o) => ('data' in o ? o.data : 'text' in o ? o.text : 'b64' in o ? Buffer.from(o.b64, 'base64') : null);

async function read({ subscription, told: queue }) {
  for await (const m of subscription) queue.push(told.message(m));
}

async function answerWith(token) {
  if (token === 'throw') throw new Error('the token function fails');
  if (token === 'hang') return new Promise(() => {});
  return token.startsWith('slow:') ? sleep(1000, token.slice('slow:'.length)) : token;
}

class Run {
  vars = {};
  nodes = new Map();
  storages = new Map();
  subs = new Map(); // name -> {subscription, told: Queue}
  pubs = new Map(); // name -> Queue
  holds = new Map();
  stores = new Map();
  client = null;
  clientTold = new Queue();
  failures = new Queue();
  step = performance.now();
  began = Date.now();

  constructor(lines) {
    this.lines = lines.map((line) => line.replace(/^shared |^separate .*/, ''));
  }

  async run() {
    for (const [, name] of this.lines.map((l) => /^(n\d+) /.exec(l) ?? /\$addr:(n\d+)/.exec(l)).filter(Boolean)) {
      if (!this.nodes.has(name)) this.nodes.set(name, new Node(name));
    }
    this.names = [...this.nodes.keys()].sort();
    if (this.lines.some((line) => line.includes('"n9"'))) this.nodes.set('n9', new Node('n9'));
    for (const n of this.nodes.values()) await n.start();
    try {
      for (let i = 0; i < this.lines.length; i++) {
        const line = this.lines[i];
        if (!line.trim() || line.startsWith('#')) continue;
        let also = []; // consecutive >~ lines are one step
        while (/^n\d+ >~ /.test(line) && /^n\d+ >~ /.test(this.lines[i + 1] ?? '')) also.push(this.lines[++i]);
        const begun = performance.now(); // the client may react to this line before it has ended
        try {
          await this.line(line, also);
        } catch (error) {
          throw new Error(`line ${i + 1}: ${line}\n  ${error.message}`, { cause: error });
        }
        this.step = begun;
      }
      await this.client?.close();
      for (const [name, s] of this.subs) {
        const rest = s.told.items.filter(([kind]) => kind !== 'closed');
        if (rest.length) throw new Error(`at the end ${name} was told more: ${JSON.stringify(rest)}`);
      }
    } finally {
      await this.client?.close();
      for (const n of this.nodes.values()) await n.stop();
    }
  }

  async line(line, also) {
    const [who, what, ...words] = line.split(' ');
    const rest = words.join(' ');
    if (who === 'client' && what === 'refused') return assert.throws(() => this.make(JSON.parse(rest)), { name: 'TypeError', message: /storeKey/ });
    if (who === 'unkey') return this.unkey(what, words[1]);
    if (who === 'outbox') return this.until(line.slice(7), () => ({ pending: this.client.pending.map((p) => p.mid), refused: this.client.refused.map((p) => p.mid) }));
    if (who === 'client' && what === 'failed') return this.expect(this.failures, 'client', what, rest);
    if (who === 'client') return what === 'denied' ? this.expect(this.clientTold, 'client', what, rest) : this.make(JSON.parse(line.slice(7)));
    if (who === 'app') return this.app(what, words);
    if (who === 'requests') return this.until(line.slice(9), () => ({ queued: this.mids('queued'), sent: this.mids('sent') }));
    if (this.holds.has(who)) return this.until(rest, () => ({ subject: this.holds.get(who).subject ?? null, error: this.holds.get(who).error?.code ?? null }));
    if (who === 'wait') return sleep(Number(what));
    if (this.nodes.has(who)) return this.node(this.nodes.get(who), what, rest, also.map((l) => l.split(' ').slice(2).join(' ')));
    if (what === 'stale') return this.stale(this.subs.get(who), JSON.parse(rest));
    if (what === 'fresh') return this.fresh(this.subs.get(who), JSON.parse(rest || '{}'));
    if (what === 'paged') return this.subs.get(who).paged.then((values) => this.until(rest || '{}', () => ({ values })));
    if (what === 'has') return this.until(rest, () => ({ values: [...this.subs.get(who).list.get().records.values()].map((m) => m.value) }));
    if (this.subs.has(who)) return this.expect(this.subs.get(who).told, who, what, rest);
    if (this.pubs.has(who)) return this.expect(this.pubs.get(who), who, what, rest);
    throw new Error(`nobody is called ${who}`);
  }

  async expect(queue, who, kind, rest) {
    const [got, value] = await queue.next(`${who} ${kind}`);
    if (got !== kind) throw new Error(`${who} was told ${got} ${JSON.stringify(value)}`);
    const wrong = match(JSON.parse(rest || '{}'), value, this.vars, false);
    if (wrong) throw new Error(wrong);
  }

  async until(pattern, look) {
    const wrong = () => match(JSON.parse(pattern), look(), this.vars, false);
    await eventually(pattern, () => !wrong()).catch(() => Promise.reject(new Error(wrong())));
  }

  async fresh(s, { after = 0 }) {
    await eventually('a live list', () => s.list.get().isLive);
    if (performance.now() - this.step < after) throw new Error('the list was live too soon');
  }

  async stale(s, { ms, still }) {
    const isStale = ({ isLive, asOf }) => !isLive && asOf + ms >= this.began - SLACK_MS && asOf + ms <= Date.now() + SLACK_MS;
    await eventually('a stale list', () => isStale(s.list.get()));
    if (still && s.wasLive) throw new Error('the list was live in between');
    s.wasLive = false;
  }

  unkey(name, into = name) {
    const { items } = this.stores.get(name);
    unkey(items);
    for (const [key, text] of [...items]) this.stores.get(into).items.set(key, text);
  }

  mids(state) {
    return this.client.pending.filter((p) => p.state === state).map((p) => p.mid);
  }

  make(o) {
    if (o.store && !this.stores.has(o.store)) this.stores.set(o.store, memoryStore());
    const tokens = [...(o.tokens ?? [])];
    this.client = new Tidewire({
      nodes: (o.nodes ?? this.names).map((n) => this.nodes.get(n).url), inOrder: true, WebSocket, backoffBaseMs: 1, backoffCapMs: 20,
      token: o.tokens ? () => answerWith(tokens.length > 1 ? tokens.shift() : tokens[0]) : o.token,
      replies: o.replies, store: this.stores.get(o.store), storeKey: o.key ?? o.store,
    });
    const warnings = new Queue();
    this.subs.set('warnings', { told: warnings });
    this.client.on('warning', (text) => warnings.push(['next', { text }]));
    this.client.on('denied', (e) => this.clientTold.push(['denied', { code: e.code }]));
    this.client.on('error', ({ code, mid, subject, value }) => {
      if (mid) this.failures.push(['failed', { code, mid, subject, text: value }]);
      else if (o.store && ['other_user', 'storage'].includes(code)) this.clientTold.push(['denied', { code }]);
    });
  }

  app(what, [name, subject, ...json]) {
    const o = JSON.parse(json.join(' ') || '{}');
    if (!this.client) this.make({});
    if (what === 'close') return this.client.close().then(() => this.subs.forEach((s) => s.told.push(['closed', {}])));
    if (what === 'logout') return name === 'refused' ? assert.rejects(this.client.logout(), { code: 'storage' }) : this.client.logout();
    if (what === 'fills') {
      for (let i = 0; i < 1000; i++) this.client.publish(name, i).catch(() => {});
      return;
    }
    if (what === 'begins' && name === 'pause') {
      const queue = new Queue();
      this.pubs.set(subject, queue);
      return void this.client.pause().then(() => queue.push(['ended', {}]));
    }
    if (what === 'unsub') {
      const s = this.subs.get(name);
      if (s.list) return s.stop();
      return s.subscription.close().then(() => s.told.push(['closed', {}]));
    }
    if (what === 'sub') {
      if (o.storage && !this.storages.has(o.storage)) this.storages.set(o.storage, new Map());
      const kept = this.storages.get(o.storage);
      const subscription = this.client.subscribe(subject, {
        history: o.history, last: o.last, resume: o.resume, state: o.state, filter: o.filter, left: o.left, conflateMs: o.conflate_ms,
        since: o.since_ms ? `${Math.ceil(o.since_ms / 1000)}s` : o.since && new Date(o.since),
        storage: kept && { getItem: (k) => kept.get(k), setItem: (k, v) => void kept.set(k, v) },
      });
      const queue = new Queue();
      const tell = ([kind, fields]) => queue.push([kind, { ...fields, ...progressOf(subscription) }]);
      for (const [event, f] of Object.entries(told)) if (!o.unread || event !== 'message') subscription.on(event, (v) => tell(f(v)));
      this.subs.set(name, { subscription, told: queue });
      return;
    }
    if (what === 'reads') return void read(this.subs.get(name));
    if (what === 'list') {
      const queue = new Queue();
      let last;
      const list = this.client.list(subject, { filter: o.filter, order: o.order, limit: o.limit, conflateMs: o.conflate_ms });
      const s = { list, told: queue };
      s.stop = list.subscribe(({ records, isLive, hasMore }) => {
        s.wasLive ||= isLive;
        s.values = [...records.values()].map((m) => m.value);
        const now = JSON.stringify({ values: s.values, more: hasMore });
        if (isLive && now !== last) queue.push(['shows', JSON.parse((last = now))]);
      });
      this.subs.set(name, s);
      return;
    }
    if (what === 'more') {
      const s = this.subs.get(name);
      s.paged = s.list.more().then(() => s.values);
      return;
    }
    if (what === 'holds') return void this.holds.set(name, this.client.hold(subject, valueOf(o)));
    if (what === 'sets') return this.holds.get(name).set(valueOf(o));
    if (what === 'drops') return this.holds.get(name).close();
    const queue = new Queue();
    const replied = (reply, mid) => queue.push(['replied', { ...told.message(reply)[1], mid }]);
    const refused = ({ code, mid }) => queue.push(['refused', { code, mid }]);
    if (what === 'earlier') {
      const { subscription } = this.subs.get(subject);
      const returned = ({ records, hasMore, limited }) => queue.push(['returned', { values: records.map((m) => m.value), more: hasMore, limited: limited ?? null, ...progressOf(subscription) }]);
      this.pubs.set(name, queue);
      return void subscription.earlier({ limit: o.limit }).then(returned, refused);
    }
    if (what === 'listen') {
      this.client.on('reply', ({ request, reply, error }) => (reply ? replied(reply, request.mid) : refused(error)));
      this.subs.set(name, { told: queue });
      return;
    }
    const options = { headers: o.headers, ack: o.ack, mid: o.mid, as: 'data' in o ? 'json' : undefined, expiresMs: o.expires_ms, replyMs: o.reply_ms, after: o.after };
    this.pubs.set(name, queue);
    const through = this.subs.get(o.list);
    const acked = ({ position, ...fields }) => queue.push(['acked', { ...fields, pos: position, values: through?.values }]);
    if (what === 'request') this.client.request(subject, valueOf(o), options).then(replied, refused);
    else if (what === 'pub') (through?.list ?? this.client).publish(subject, valueOf(o), options).then(acked, refused);
    else throw new Error(`unknown: app ${what}`);
  }

  async node(node, what, rest, also) {
    const conn = node.conn;
    const after = /^(.*?) ?after (\d+)$/.exec(rest);
    // The client must not act too early. This uses the same clock as the client, so changing the
    // device's clock makes no difference. Timers may fire a millisecond early.
    const notBefore = (at, since) => {
      if (after && at - since < Number(after[2]) - 1) throw new Error(`came after ${at - since} ms`);
    };
    if (what === 'accept') {
      const { conn: c, at } = await node.accepted.next(`a connection to ${node.name}`);
      node.conn = c;
      notBefore(at, this.step);
    } else if (what === 'welcome') {
      conn.send(JSON.stringify({
        op: 'welcome', version: 1, node: node.name, session: `${node.name}-session`, heartbeat_ms: 25000, max_frame_bytes: 1048576, auth: 'none', now: Date.now(),
        ...fill(JSON.parse(rest || '{}'), this.vars),
      }));
    } else if (what === 'ping') {
      conn.ws.ping('4711');
      const [payload] = await once(conn.ws, 'pong', { signal: AbortSignal.timeout(20_000) });
      if (String(payload) !== '4711') throw new Error(`the pong has ${payload}`);
    } else if (what === 'page') {
      await node.givePage(JSON.parse(rest));
    } else if (what === 'asked') {
      const wrong = match(JSON.parse(rest), await node.nextAsked(), this.vars, false);
      if (wrong) throw new Error(wrong);
    } else if (what === 'answers') {
      node.answer(JSON.parse(rest));
    } else if (what === '<') {
      conn.send(rest.startsWith('{') ? JSON.stringify(fill(JSON.parse(rest), this.vars, (n) => this.nodes.get(n).url)) : rest);
    } else if (what === '>' || what === '>~') {
      const patterns = [after ? after[1] : rest, ...also].map((p) => JSON.parse(p));
      while (patterns.length) {
        const { op, at } = await conn.ops.next(`an op on ${node.name}`);
        notBefore(at, conn.spoke);
        const wrongs = patterns.map((p) => {
          const vars = { ...this.vars };
          const wrong = match(p, op, vars, true);
          if (!wrong) this.vars = vars;
          return wrong;
        });
        const i = wrongs.indexOf(null);
        if (i < 0) throw new Error(`the client sent ${JSON.stringify(op)}\n  ${wrongs.join('\n  ')}`);
        patterns.splice(i, 1);
      }
    } else if (what === 'cut' || what === 'close') {
      // The scenario must have a line for everything that the client has sent. Otherwise ops that
      // it should not send would go unnoticed.
      if (conn.ops.items.length) throw new Error(`the client had sent more: ${JSON.stringify(conn.ops.items.map((i) => i.op))}`);
      if (what === 'cut') return conn.ws.terminate();
      const [code, reason] = rest.split(' ');
      conn.ws.close(Number(code), reason);
    } else if (what === 'closed') {
      notBefore(await conn.closed.next(`the end of the connection to ${node.name}`), conn.spoke);
    } else throw new Error(`a node does not ${what}`);
  }
}

const withJWTs = (text) => text.replace(/\$jwt\((.*?)\)/g, (_, payload) => `e30.${Buffer.from(payload).toString('base64url')}.c2ln`);

export const runScenario = (text) => new Run(withJWTs(text).split('\n')).run();
