// A client with a wrong clock loses the answer to one publish, and another publish itself. Others
// publish more than a partition remembers. Then a client with the same store sends both again.
// It prints how often a subscriber has got each.
//
// node outbox.js '{"nodes":["127.0.0.1:8080"],"topic":"t"}'
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';

const { nodes, topic } = JSON.parse(process.argv[2]);
const until = async (isTrue) => {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, 10));
};
const { now } = Date;
Date.now = () => now() + 5 * 3600_000;

const items = new Map();
const store = {
  getItem: (key) => items.get(key) ?? null,
  setItem: (key, text) => void items.set(key, text),
  removeItem: (key) => void items.delete(key),
  getAllKeys: () => [...items.keys()],
};

let isLost = false;
class Losing extends WebSocket {
  send(frame) {
    isLost ||= frame.includes('"lost"');
    super.send(frame.split('\n').filter((op) => !op.includes('"lost"')).join('\n') || '{"op":"ping"}');
  }

  emit(event, ...args) {
    return event === 'message' && String(args[0]).includes('"acked"') ? true : super.emit(event, ...args);
  }
}

const seen = { written: 0, lost: 0, last: 0, errors: [] };
const others = new Tidewire({ nodes, WebSocket });
const all = others.subscribe(`/${topic}/*`);
all.on('message', ({ value }) => value in seen && seen[value]++);
await until(() => all.state === 'live');

const first = new Tidewire({ nodes, WebSocket: Losing, store });
for (const text of ['written', 'lost']) first.publish(`/${topic}/${text}`, text).catch(() => {});
await until(() => seen.written && isLost);
await first.close();

for (let round = 0; round < 11; round++) {
  await Promise.all(Array.from({ length: 100 }, (_, i) => others.publish(`/${topic}/${i}`, 'other')));
}

Date.now = now;
const second = new Tidewire({ nodes, WebSocket, store });
second.on('error', ({ code, mid }) => mid && seen.errors.push(code));
await second.publish(`/${topic}/written`, 'other');
await second.publish(`/${topic}/lost`, 'last');
await until(() => seen.last);
console.log(JSON.stringify(seen));
await Promise.all([second.close(), others.close()]);
process.stdin.resume();
