// Holds the state of several subjects, while it cuts its own connection again and again. After each
// change it prints the state of the subject as a JSON object on one line. Ends when its standard
// input is closed.
//
// node state.js '{"nodes":["127.0.0.1:8080"],"subjects":["/t/*"],"cuts":20}'
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';

const { nodes, subjects, cuts } = JSON.parse(process.argv[2]);
let socket;
class Cuttable extends WebSocket {
  constructor(...args) {
    super(...args);
    socket = this;
  }
}

const k = new Tidewire({ nodes, WebSocket: Cuttable, backoffBaseMs: 5, backoffCapMs: 100 });
const say = (o) => process.stdout.write(JSON.stringify(o) + '\n');
for (const subject of subjects) {
  const s = k.subscribe(subject, { state: true });
  s.on('state', (all) => say({ subject, state: Object.fromEntries([...all].map(([name, m]) => [name, m.json])) }));
  for (const event of ['gap', 'denied']) s.on(event, (e) => say({ subject, wrong: `${event} ${e.reason ?? e}` }));
}
for (let i = 0; i < cuts; i++) {
  await new Promise((resolve) => setTimeout(resolve, Math.random() * 150));
  socket?.terminate();
}
await new Promise((resolve) => process.stdin.on('end', resolve).resume());
await k.close();
