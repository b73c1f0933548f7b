// Anna holds a key, and Ben watches who is there. It prints the node of Anna's that the test must kill, then what Ben has seen.
//
// node holds.js '["127.0.0.1:8080"]'
import { Tidewire } from 'tidewire';

const nodes = JSON.parse(process.argv[2]);
const until = async (isTrue) => {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, 10));
};
const [anna, ben] = [nodes, nodes.slice(1)].map((own) => new Tidewire({ nodes: own, inOrder: true }));
const people = ben.list('/presence/1/*', { store: false });
people.subscribe(() => {});
const here = anna.hold('/presence/1/anna', 'viewing');
const shown = () => people.get().records.get(here.subject)?.value;

await until(() => shown() === 'viewing');
const first = here.subject;
here.set('x'.repeat(2000));
await until(() => here.error);
const refusal = here.error.code;
here.set('typing');
await until(() => shown() === 'typing');
console.log(JSON.stringify([anna.node]));

await until(() => here.subject !== first && shown() === 'typing');
const second = here.subject;
here.close();
await until(() => !people.get().records.has(second));
console.log(JSON.stringify([refusal]));
await Promise.all([anna.close(), ben.close()]);
process.stdin.resume();
