// Prints the median reply time of a quick request, in milliseconds, behind a number of unanswered ones.
//
// node reply-time.js 127.0.0.1:8080 UNANSWERED ROUNDS
import { setTimeout as sleep } from 'node:timers/promises';
import { Tidewire } from 'tidewire';

const [node, unanswered, rounds] = process.argv.slice(2);
const k = new Tidewire({ nodes: [node], replies: '/replies/app' });
for (let i = 0; i < Number(unanswered); i++) k.request(`/commands/slow${i}`, 1).catch(() => {});
while (k.pending.some((request) => request.state !== 'sent')) await sleep(10);

const times = [];
for (let i = 0; i < Number(rounds); i++) {
  const start = performance.now();
  await k.request('/commands/quick', 1);
  times.push(performance.now() - start);
}
console.log(times.sort((a, b) => a - b)[times.length >> 1]);
await k.close();
