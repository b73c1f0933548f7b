// This file has a topic in memory, and nodes that serve it as the protocol says, at a pace that a
// seed decides.
import { once } from 'node:events';
import { WebSocketServer } from 'ws';

// random returns a function that returns random integers from 0 to n - 1, always the same ones for
// the same seed.
export function random(seed) {
  let a = seed * 2654435761;
  return (n) => {
    a = (a + 0x6d2b79f5) | 0;
    let t = Math.imul(a ^ (a >>> 15), 1 | a);
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t;
    return ((t ^ (t >>> 14)) >>> 0) % n;
  };
}

export const covers = (name, subject) =>
  name === subject || (name.endsWith('/*') && (subject.startsWith(name.slice(0, -1)) || (subject === name.slice(0, -2) && subject.lastIndexOf('/') === 0)));

// fits says whether a record fits a filter of these nodes: "rest=1" selects values whose remainder
// is 1 when they are divided by 3.
export const fits = (filter, r) => !filter || (!r.null && r.data % 3 === Number(filter.slice(5)));

const before = new WeakMap(); // from each record to the one before it with the same subject

// told returns what a client with a filter gets for a record, or undefined if it gets nothing.
export function told(r, { filter, left }) {
  if (fits(filter, r)) return r;
  const { op, subject, pos, prev, ts } = r;
  return left && before.has(r) && fits(filter, before.get(r)) ? { op, subject, pos, prev, ts, null: true, left } : undefined;
}

export class Topic {
  partitions = [[], [], []];
  last = new Map(); // by partition and subject
  ts = 0;

  append(subject) {
    const p = [...subject].reduce((sum, c) => sum + c.charCodeAt(0), 0) % this.partitions.length;
    const log = this.partitions[p];
    const pos = [p, 1, log.length + 1];
    const prev = this.last.get(subject);
    this.last.set(subject, [1, pos[2]]);
    log.push({ op: 'msg', subject, pos, ...(prev && { prev }), ts: ++this.ts, data: this.ts });
    if (prev) before.set(log.at(-1), log[prev[1] - 1]);
  }

  // place returns where a subscription starts: the number of earlier records in each partition.
  place({ subject, history = 0, resume, filter }) {
    const at = this.partitions.map((log) => log.length);
    if (resume) for (const p of at.keys()) at[p] = resume.find(([q]) => q === p)?.[2] ?? 0;
    else if (history) {
      const all = this.partitions.flat().filter((r) => covers(subject, r.subject) && fits(filter, r)).sort((a, b) => b.ts - a.ts);
      for (const { pos } of history < 0 ? all : all.slice(0, history)) at[pos[0]] = Math.min(at[pos[0]], pos[2] - 1);
    }
    return at;
  }
}

export class ModelNode {
  connections = 0;
  subs = 0; // how many subscriptions were ever requested
  errors = [];

  constructor(topic, pick) {
    this.topic = topic;
    this.pick = pick;
  }

  async start() {
    this.server = new WebSocketServer({ host: '127.0.0.1', port: 0, path: '/ws' });
    this.server.on('connection', (ws) => this.serve(ws));
    await once(this.server, 'listening');
    this.url = `ws://127.0.0.1:${this.server.address().port}/ws`;
  }

  cut() {
    for (const ws of this.server.clients) ws.terminate();
  }

  async stop() {
    this.cut();
    this.server.close();
    await once(this.server, 'close');
  }

  serve(ws) {
    this.connections++;
    const subs = new Map();
    const say = (o) => ws.readyState === 1 && ws.send(JSON.stringify(o));
    const vector = (at) => at.map((seqno, p) => [p, 1, seqno]);
    say({ op: 'welcome', version: 1, node: 'n', session: 's', heartbeat_ms: 25000, max_frame_bytes: 1 << 20, auth: 'none' });
    const carryOut = ({ op, id, subject, ...o }) => {
      if (op === 'ping') say({ op: 'pong', id });
      else if (op === 'unsub') say(subs.delete(subject) ? { op: 'unsubbed', id, subject, reason: 'asked' } : { op: 'error', id, code: 'not_subscribed', message: '' });
      else if (op === 'sub') {
        for (const other of subs.keys()) if (covers(other, subject) || covers(subject, other)) this.errors.push(`${subject} while subscribed to ${other}`);
        this.subs++;
        const at = this.topic.place({ subject, ...o });
        subs.set(subject, { at, live: false, ...o });
        say({ op: 'subbed', id, subject, at: vector(at), ...(o.filter && { filter: true }), ...(o.resume && { recovered: true }) });
      }
      if (!this.pick(3)) pump();
    };
    // pump sends some of the records that are due.
    const pump = () => {
      for (const [subject, sub] of subs) {
        for (const [p, log] of this.topic.partitions.entries()) {
          for (let n = this.pick(6); n > 0 && sub.at[p] < log.length; sub.at[p]++) {
            const r = covers(subject, log[sub.at[p]].subject) && told(log[sub.at[p]], sub);
            if (r && n--) say(r);
          }
        }
        // With a filter, live is repeated when no record has fitted for a while.
        if ((!sub.live || (sub.filter && !this.pick(9))) && sub.at.every((n, p) => n === this.topic.partitions[p].length)) {
          sub.live = true;
          say({ op: 'live', subject, at: vector(sub.at) });
        }
      }
    };
    this.pace(ws, pump);
    ws.on('message', (frame) => String(frame).split('\n').forEach((line) => carryOut(JSON.parse(line))));
    ws.on('error', () => {});
  }

  // pace calls pump each millisecond while a connection is open.
  pace(ws, pump) {
    const timer = setInterval(pump, 1);
    ws.on('close', () => clearInterval(timer));
  }
}
