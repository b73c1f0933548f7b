// Lists and an event stream on links of 100 kbit/s. Without pacing their backlog only grows. So the scenario lets it
// grow first, and then waits for a moment at which they are current: a busy machine can delay that, but not cause it.
import { readFileSync } from 'node:fs';
import { engine, sleep, until } from './engines.mjs';
import { serve } from './serve.mjs';
import { throttle } from './throttle.mjs';

const BYTES_PER_SECOND = 12_500;
const BACKLOG_MS = 20_000;
const CURRENT_MS = 5000;
// A stream should say that it is stale after ten seconds.
const UNNOTICED_MS = 30_000;

const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;

export async function run(it) {
  const { goto, run } = await engine(it);
  await goto(await servePage(it));
  await until("the page's script", () => run(() => !!window.phone));
  const { nodes, rows } = it.args;
  const links = new Map();
  for (const [name, node] of Object.entries(nodes)) {
    links.set(name, await throttle(it, node, BYTES_PER_SECOND));
    await run((args) => window.phone.openList(args), { name, rows, address: links.get(name).address });
  }
  const streamLink = await throttle(it, nodes.edge, BYTES_PER_SECOND);
  await run((args) => window.phone.openStream(args), { name: 'stream', rows, address: streamLink.address });

  const reaches = (name, what, isReached) => until(`${name}: ${what}`, async () => {
    const view = await run((name) => window.phone.view(name), name);
    if (!isReached(view)) throw new Error(JSON.stringify(view));
    return view;
  });
  for (const name of [...links.keys(), 'stream']) await reaches(name, 'all rows', (view) => view.isLoaded);
  await sleep(BACKLOG_MS);
  // Nothing paces the stream, so it shows whether the feed has exceeded the link.
  await until('a backlog', () => streamLink.mostQueued > 10 * BYTES_PER_SECOND);

  for (const [name, link] of links) {
    const { medianAge } = await reaches(name, 'a current list', (view) => view.isLive && view.age < CURRENT_MS);
    const answer = await until(`${name}: a prompt answer`, async () => {
      const ms = await run((name) => window.phone.publish(name), name);
      return ms < CURRENT_MS && seconds(ms);
    });
    it.check(link.connections === 1, `${name}: the client has connected ${link.connections} times`);
    console.log(`${name}: median age ${seconds(medianAge)}, a publish ${answer}, at most ${link.mostQueued} bytes queued`);
  }
  const stream = await reaches('stream', 'current or stale', (view) => !view.isLive || view.age < CURRENT_MS);
  it.check(stream.oldestLive < UNNOTICED_MS, `the stream was live at an age of ${seconds(stream.oldestLive)}`);
  it.check(streamLink.connections === 1, `the stream has connected ${streamLink.connections} times`);
  console.log(`stream: ${stream.isLive ? 'live' : 'stale'} at an age of ${seconds(stream.age)}, and live up to ${seconds(stream.oldestLive)}`);
}

function servePage(it) {
  const files = new Map([
    ['/', `<script type="module">
      import { Tidewire } from '/tidewire.js';
      import { Phone } from '/phone.mjs';
      window.phone = new Phone(Tidewire);
    </script>`],
    ['/tidewire.js', readFileSync(it.args.client)],
    ['/phone.mjs', readFileSync(new URL('./phone.mjs', import.meta.url))],
  ]);
  return serve(it, files);
}
