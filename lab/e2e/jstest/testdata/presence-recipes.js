// Runs the recipes of docs/presence.md, and prints what each has seen.
//
// node presence-recipes.js '{"nodes":["127.0.0.1:8080"],"source":"export function …"}'
import { Tidewire } from 'tidewire';

const { nodes, source } = JSON.parse(process.argv[2]);
const { watchUsers, recordLastSeen, shareCursor } = await import(`data:text/javascript,${encodeURIComponent(source)}`);
const until = async (isTrue) => {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, 10));
};
const print = (words) => console.log(JSON.stringify(words));
const [backend, page, reloaded] = [0, 1, 2].map(() => new Tidewire({ nodes }));

// The reload takes longer than the first delay, and is far shorter than the second.
const [hasty, calm] = [[], []];
const stops = [
  watchUsers(backend, (user, isOnline) => hasty.push(`${user} ${isOnline}`), 1),
  watchUsers(backend, (user, isOnline) => calm.push(`${user} ${isOnline}`), 600_000),
  recordLastSeen(backend, 1),
];
const lastSeen = backend.list('/last-seen/*', { store: false });
lastSeen.subscribe(() => {});
const seenAt = () => lastSeen.get().records.get('/last-seen/anna')?.value.at;
page.hold('/presence/online/anna', {});
await until(seenAt);
await new Promise((resolve) => setTimeout(resolve, 10));
const leftAt = Date.now();
await page.close();
await until(() => hasty.length === 2 && seenAt() >= leftAt - 5);
reloaded.hold('/presence/online/anna', {});
await until(() => hasty.length === 3);
print(hasty);
print(calm);
for (const stop of stops) stop();

const drawn = [];
const anna = shareCursor(reloaded, 'r', 'anna', () => {});
const ben = shareCursor(backend, 'r', 'ben', (rows) => drawn.push(rows.map((row) => row.value.x).join()));
ben.move(1000, 0);
for (let x = 1; x <= 50; x++) anna.move(x, 0);
await until(() => drawn.at(-1) === '50');
anna.close();
await until(() => drawn.at(-1) === '');
print([...new Set(drawn.filter(Boolean))]);
ben.close();
await Promise.all([backend.close(), reloaded.close()]);
process.stdin.resume();
