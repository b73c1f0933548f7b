// Subscribes to overlapping subjects again and again with one client, whose connection is cut
// meanwhile. Checks what each subscription gets: the values of a key increase by step. At its end
// it prints what it has seen.
//
// node shared.js '{"nodes":["127.0.0.1:8080"],"topic":"t","step":7,"rounds":60,"enough":1000}'
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';

const { nodes, topic, step, rounds, enough } = JSON.parse(process.argv[2]);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const pick = (list) => list[Math.floor(Math.random() * list.length)];

const open = new Set();
let opened = 0;
class Counted extends WebSocket {
  constructor(...args) {
    super(...args);
    opened++;
    open.add(this);
    this.on('close', () => open.delete(this));
  }
}

const k = new Tidewire({ nodes, WebSocket: Counted, backoffBaseMs: 5, backoffCapMs: 100 });
const wrong = [];
let messages = 0;
const subscribe = () => {
  const subject = pick([`/${topic}/*`, ...Array.from({ length: step }, (_, i) => `/${topic}/key-${i}`)]);
  const history = pick([0, 1, 20, -1]);
  const s = k.subscribe(subject, { history });
  const last = new Map();
  s.on('message', (m) => {
    messages++;
    const before = last.get(m.subject);
    if (before !== undefined && m.value !== before + step) wrong.push(`${subject} with history ${history}: ${m.subject} ${m.value} after ${before}`);
    last.set(m.subject, m.value);
  });
  s.on('gap', (gap) => wrong.push(`${subject}: gap ${gap.reason}`));
  s.on('denied', (error) => wrong.push(`${subject}: ${error}`));
  return { s, last };
};

let subs = [subscribe()];
let cuts = 0;
for (let i = 0; i < rounds || (messages < enough && i < 100 * rounds); i++) { // a slow machine needs more rounds
  for (let n = Math.floor(Math.random() * 5); n > 0; n--) subs.push(subscribe());
  await sleep(Math.random() * 60);
  if (subs.length > 12) for (const { s } of subs.splice(Math.floor(Math.random() * 6), 6)) void s.close();
  if (i % 10 === 9) {
    cuts++;
    for (const ws of open) ws.terminate();
  }
}
// Wait until every subscription that is still open is live and has a record. The attempts are counted, so that a
// machine that pauses does not end the wait.
const behind = () => subs.filter(({ s, last }) => s.state !== 'live' || !last.size);
for (let left = 6000; left > 0 && behind().length; left--) await sleep(10);
console.log(JSON.stringify({ wrong: wrong.slice(0, 10), messages, behind: behind().map(({ s }) => `${s.subject} ${s.state}`), connections: opened, cuts }));
await k.close();
process.stdin.resume();
