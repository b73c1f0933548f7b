// This program prints the stores that another release's client writes, such as stores-of-0.11.0.json. Its argument is
// the path of that release's dist/index.js.
import { pathToFileURL } from 'node:url';
import WebSocket from 'ws';
import { eventually } from './queue.js';
import { jwt, memoryStore, TableNode, visit } from './table.js';

const { Tidewire } = await import(pathToFileURL(process.argv[2]));
const cases = {
  'a key and an owner': { storeKey: 'anna', token: jwt('anna') },
  'a key and no owner': { storeKey: 'anna' },
  'no key and an owner with a JWT': { token: jwt('anna') },
  'no key and an owner with another token': { token: 'anna' },
  'no key and no owner': {},
};

const stores = {};
for (const [name, options] of Object.entries(cases)) {
  const node = Object.assign(await new TableNode().start(), { namesUsers: true, namesClaim: true });
  node.put('/t/anna', 'secret');
  node.refuse = ({ subject }) => subject === '/t/refused' && { code: 'forbidden' };
  const store = memoryStore();
  const open = () => new Tidewire({ nodes: [node.url], WebSocket, store, replies: '/replies/anna', ...options });
  await visit(open());
  const k = open();
  await k.publish('/t/refused', 0, { mid: 'refused' }).catch(() => {});
  k.request('/commands/1', 1, { mid: 'sent', replyMs: 1e14 }).catch(() => {});
  await eventually('sent', () => k.pending[0]?.state === 'sent');
  await k.pause();
  for (const mid of ['first', 'second']) k.publish('/t/note', mid, { mid }).catch(() => {});
  k.request('/commands/2', 2, { mid: 'queued' }).catch(() => {});
  await k.close();
  await node.stop();
  stores[name] = Object.fromEntries(store.items);
}
console.log(JSON.stringify(stores, null, 2));
