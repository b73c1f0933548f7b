// This file has a compacted topic in memory, and a node that serves its state as the protocol says: with filters,
// pages and publishes, at a pace that a seed decides.
import { once } from 'node:events';
import { createServer } from 'node:http';
import WebSocket, { WebSocketServer } from 'ws';
import { Tidewire } from 'tidewire';
import { covers, random } from './model.js';
import { eventually } from './queue.js';

const hexes = new Map(); // The models sort the same few subjects very often.
function hexOf(subject) {
  if (!hexes.has(subject)) hexes.set(subject, `k${Buffer.from(subject.slice(subject.indexOf('/', 1) + 1)).toString('hex')}`);
  return hexes.get(subject);
}

const vector = (at) => at.map((seqno, p) => [p, 1, seqno]);

// matches knows filters of one condition: name=value.
export function matches(filter, r) {
  if (r.null || !filter) return !r.null;
  const [, name, value] = /^(\w+)=(.*)$/s.exec(filter);
  return String(r.data[name]) === (value.startsWith('"') ? JSON.parse(value) : value);
}

const placeOf = (order, r) => (order === '-changed' ? `c${String(r.ts).padStart(9, '0')}` : hexOf(r.subject));

export class TableNode {
  logs = [[], [], []];
  ts = 0;
  mids = new Map();
  subs = []; // each sub that was asked for
  active = 0; // how many are served now
  pubs = []; // each pub that has arrived
  sent = 0; // how many msg frames were sent
  errors = [];
  isDown = false;
  forgotten = 0; // resumes from before this time get the whole state
  losesAnswers = false;
  knowsWithin = true; // If false, the node sends every change, also those beyond a list's pages.
  auth = 'none';
  hasPipelining = false; // If true, the node knows `follows`.
  clock = () => Date.now(); // This function returns the `now` of welcome.
  namesUsers = false; // as nodes do since `authed` has `user`
  claim = 'sub'; // The node takes the user's name from this claim.
  namesClaim = false; // If true, `authed` has `user_claim`.
  held = new Map(); // Each connection holds at most one key, whose value is here.
  authors = []; // of the publishes that were written
  refuse = () => undefined; // returns the error for an op
  onPage = async () => {}; // is called when a page is made, before it is sent
  lag = () => 0; // how many records of a partition the node that answers a page lacks

  // With a seed, the node sends a few records at a time.
  constructor(seed) {
    this.pick = seed === undefined ? undefined : random(seed);
  }

  put(subject, data) {
    const p = [...subject].reduce((sum, c) => sum + c.charCodeAt(0), 0) % this.logs.length;
    const r = { op: 'msg', subject, pos: [p, 1, this.logs[p].length + 1], ts: ++this.ts, ...(data === null ? { null: true } : { data }) };
    this.logs[p].push(r);
    return r;
  }

  heads() {
    return this.logs.map((log) => log.length);
  }

  // newest returns the last record of each key between two vectors, in the order of positions.
  newest(subject, from, to) {
    const all = new Map();
    for (let p = this.logs.length - 1; p >= 0; p--) {
      for (let i = to[p] - 1; i >= (from[p] ?? 0); i--) {
        const r = this.logs[p][i];
        if (!all.has(r.subject)) all.set(r.subject, r);
      }
    }
    return [...all.values()].filter((r) => covers(subject, r.subject)).reverse();
  }

  // rows returns the true list.
  rows({ subject, filter, order = 'key' }, at = this.heads()) {
    const rows = this.newest(subject, [], at).filter((r) => matches(filter, r)).sort((a, b) => (placeOf(order, a) < placeOf(order, b) ? -1 : 1));
    return order === 'key' ? rows : rows.reverse();
  }

  // page looks at no more than three times as many keys as it should return.
  page({ subject, filter, order, limit, after }, at) {
    const keys = this.rows({ subject, order }, at).filter((r) => !after || (order === 'key' ? placeOf(order, r) > after : placeOf(order, r) < after));
    const rows = [];
    let n = 0;
    for (; n < keys.length && n < 3 * limit && rows.length < limit; n++) if (matches(filter, keys[n])) rows.push(keys[n]);
    return { rows, next: n < keys.length ? placeOf(order, keys[n - 1]) : undefined };
  }

  async start() {
    this.http = createServer((request, response) => void this.answer(request, response));
    this.server = new WebSocketServer({ server: this.http, path: '/ws', verifyClient: (_, done) => done(!this.isDown && !this.isFull(), this.isDown ? 502 : 429) });
    this.server.on('connection', (ws) => this.serve(ws));
    await once(this.http.listen(0, '127.0.0.1'), 'listening');
    this.url = `127.0.0.1:${this.http.address().port}`;
    return this;
  }

  isFull() {
    return this.server.clients.size >= this.maxConnections;
  }

  cut() {
    for (const ws of this.server.clients) ws.terminate();
  }

  async stop() {
    this.cut();
    this.server.close();
    this.http.closeAllConnections();
    await once(this.http.close(), 'close');
  }

  async answer(request, response) {
    const url = new URL(request.url, 'http://node');
    if (this.isDown) return response.writeHead(502).end();
    if (url.pathname === '/ws') return response.writeHead(this.isFull() ? 429 : 400).end('{"op":"error","code":"limit","message":"too many connections","retry_ms":20}');
    const query = Object.fromEntries(url.searchParams);
    const error = this.refuse({ op: 'page', token: request.headers.authorization, ...query });
    if (error) return response.writeHead(400).end(JSON.stringify({ op: 'error', message: '', ...error }));
    const at = this.heads().map((n) => Math.max(0, n - this.lag()));
    const { rows, next } = this.page({ ...query, limit: Number(query.limit) }, at);
    await this.onPage();
    response.writeHead(200, { 'Tidewire-Vector': JSON.stringify(vector(at)), ...(next && { 'Tidewire-Next': next }) }).end(`[${rows.map((r) => JSON.stringify(r)).join(',\n')}]\n`);
  }

  serve(ws) {
    const subs = new Map();
    const lastWritten = new Map(); // This map holds the id of each subject's last acknowledged publish.
    let user;
    const say = (o) => {
      if (o.op === 'msg') this.sent++;
      if (ws.readyState === 1) ws.send(JSON.stringify(o));
    };
    const told = (filter, r) => (r.null || matches(filter, r) ? r : { op: 'msg', subject: r.subject, pos: r.pos, ts: r.ts, null: true, left: true });
    const ops = {
      ping: ({ id }) => say({ op: 'pong', id }),
      auth: ({ id, token, user: expected }) => {
        if (expected && expected !== userOf(token, this.claim)) return say({ op: 'error', id, code: 'other_user', message: '' });
        user = userOf(token, this.claim);
        say({ op: 'authed', id, expires: null, ...(this.namesUsers && { user }), ...(this.namesClaim && { user_claim: [this.claim] }) });
      },
      hold: ({ id, subject, data }) => {
        this.held.set(ws, data);
        say({ op: 'held', id, subject: `${subject}/1` });
      },
      unsub: ({ id, subject }) => {
        this.active -= subs.delete(subject);
        say({ op: 'unsubbed', id, subject, reason: 'asked' });
      },
      sub: (op) => {
        const { id, subject, filter, resume, limit, order } = op;
        for (const other of subs.keys()) if (covers(other, subject) || covers(subject, other)) this.errors.push(`${subject} while subscribed to ${other}`);
        this.subs.push(op);
        const at = this.heads();
        const from = resume?.map(([, , seqno]) => seqno);
        const recovered = from?.every((seqno, p) => (this.logs[p][seqno]?.ts ?? Infinity) > this.forgotten);
        const page = limit && !recovered && this.page(op, at);
        const within = op.within && this.knowsWithin;
        const last = within && order !== '-changed' && (recovered ? op.next : page.next);
        const isHeld = (r) => !last || (order === 'key' ? hexOf(r.subject) <= last : hexOf(r.subject) >= last);
        const first = recovered ? this.newest(subject, from, at).filter(isHeld).map((r) => told(filter, r)) : (page ? page.rows : this.rows(op)).sort((a, b) => a.ts - b.ts);
        say({
          op: 'subbed', id, subject, at: recovered ? resume : at.map((_, p) => [p, 0, 0]), state: true, filter: filter && true, limit, order, within, next: page?.next,
          ...(resume && (recovered ? { recovered } : { recovered, gap: 'state' })),
        });
        subs.set(subject, { at, filter, isHeld, due: [...first, { op: 'live', subject, at: vector(at) }] });
        this.active++;
      },
      pub: ({ id, subject, mid, data = null }) => {
        lastWritten.set(subject, id);
        const duplicate = this.mids.has(mid);
        if (!duplicate) this.mids.set(mid, this.put(subject, data));
        if (!duplicate) this.authors.push(user);
        const { pos, isTooOld } = this.mids.get(mid);
        if (!this.losesAnswers) say({ op: 'acked', id, partition: pos[0], offset: pos[2] - 1, pos: isTooOld ? undefined : pos, duplicate });
      },
    };
    const pump = () => {
      for (const [subject, sub] of subs) {
        for (const r of this.logs.flatMap((log, p) => log.slice(sub.at[p]))) {
          const before = sub.filter && this.logs[r.pos[0]].findLast((x) => x.ts < r.ts && x.subject === r.subject);
          if (covers(subject, r.subject) && sub.isHeld(r) && (!sub.filter || matches(sub.filter, r) || (before && matches(sub.filter, before)))) sub.due.push(told(sub.filter, r));
        }
        sub.at = this.heads();
        if (!this.holds) sub.due.splice(0, this.pick?.(6) ?? Infinity).forEach(say);
      }
      return [...subs.values()].some((sub) => sub.due.length);
    };
    this.pace(ws, pump);
    say({ op: 'welcome', version: 1, node: 'n', session: 's', heartbeat_ms: 25000, max_frame_bytes: 1 << 20, auth: this.auth, now: this.clock(), pipelining: this.hasPipelining || undefined });
    ws.on('message', (frame) => {
      for (const op of String(frame).split('\n').map((line) => JSON.parse(line))) {
        if (op.op === 'pub') this.pubs.push(op);
        if (op.follows && !this.hasPipelining) this.errors.push('follows without pipelining');
        const isSkipped = !!op.follows && lastWritten.get(op.subject) !== op.follows;
        const error = isSkipped ? { code: 'skipped' } : this.refuse(op, user);
        if (error) say({ op: 'error', id: op.id, message: '', ...error });
        else ops[op.op](op);
      }
    });
    ws.on('close', () => (this.active -= subs.size));
    ws.on('close', () => this.held.delete(ws));
    ws.on('error', () => {});
  }

  // pace calls pump while a connection is open. Each call sends some frames, and returns whether more are due.
  pace(ws, pump) {
    const timer = setInterval(pump, 1);
    ws.on('close', () => clearInterval(timer));
  }
}

// table starts a node. client makes a client of it, which is closed after the test.
export async function table(t, seed) {
  const node = await new TableNode(seed).start();
  const clients = [];
  t.after(async () => {
    for (const k of clients) await k.close();
    await node.stop();
  });
  const client = (options) => {
    clients.push(new Tidewire({ nodes: [node.url], WebSocket, backoffBaseMs: 1, backoffCapMs: 20, ...options }));
    return clients.at(-1);
  };
  return { node, client };
}

// memoryStore is a store like AsyncStorage. wait is called before each of its steps.
export function memoryStore(items = new Map(), wait = async () => {}) {
  const later = (f) => async (...args) => {
    await wait();
    return f(...args);
  };
  const store = {
    items,
    room: Infinity,
    bytes: 0, // written
    size: () => [...items.values()].reduce((size, text) => size + text.length, 0),
    getItem: later((key) => items.get(key) ?? null),
    setItem: later((key, value) => {
      if (store.room < Infinity && store.size() - (items.get(key)?.length ?? 0) + value.length > store.room) throw new Error('full');
      store.bytes += value.length;
      items.set(key, value);
    }),
    removeItem: later((key) => void items.delete(key)),
    getAllKeys: later(() => [...items.keys()]),
  };
  return store;
}

// unkey gives the items of a store the keys that they have without a storeKey.
export function unkey(items) {
  const all = [...items];
  items.clear();
  for (const [key, text] of all) items.set(key.replace(/^tidewire\/[^/]*/, 'tidewire/'), text);
}

// watch listens to a list, and keeps its snapshots.
export function watch(list) {
  const seen = [];
  return {
    seen, stop: list.subscribe((snapshot) => seen.push(snapshot)),
    get now() {
      return seen.at(-1);
    },
    get keys() {
      return [...this.now.records.keys()].map((subject) => subject.split('/').at(-1)).join();
    },
  };
}

export const keysOf = (store, part) => [...store.items.keys()].filter((key) => key.includes(`/${part}/`));
export const written = (node) => node.logs.flat().sort((a, b) => a.ts - b.ts).map((r) => r.data);

// visit opens a list until it is live, and closes its client.
export async function visit(k, subject = '/t/*', options = {}) {
  const w = watch(k.list(subject, options));
  await eventually('live', () => w.now.isLive);
  await k.close();
  return w;
}

// errorsOf collects the events `error` of a client or a subscription.
export function errorsOf(emitter) {
  const errors = [];
  emitter.on('error', (error) => errors.push(error));
  return errors;
}

export const jwt = (sub) => `head.${Buffer.from(JSON.stringify({ sub })).toString('base64url')}.signature`;
const userOf = (token, claim) => (token.includes('.') ? JSON.parse(Buffer.from(token.split('.')[1], 'base64url'))[claim] : token);
