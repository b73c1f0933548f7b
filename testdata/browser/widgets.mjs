import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { chat } from './examplechat.mjs';

// In the React example, ten parts of the page show one price, each with a subscription of its own.
// They share one connection and one subscription on the server.
export async function run(it) {
  const server = spawn(process.execPath, [it.args.serve], { env: { ...process.env, PORT: '0' }, stdio: ['ignore', 'pipe', 'inherit'] });
  it.closers.push(() => server.kill());
  const [address] = await once(createInterface(server.stdout), 'line');
  const context = await it.browser();
  const page = await it.page(context);
  const sent = [];
  let connections = 0;
  page.on('websocket', (ws) => {
    connections++;
    ws.on('framesent', ({ payload }) => sent.push(...payload.split('\n').map((op) => JSON.parse(op))));
  });
  await page.goto(`${address}react/?${it.args.clients.map((node) => `node=${node}`).join('&')}`);
  const live = (n) => it.until(`${n} parts to be live`, page, (want) => {
    const parts = [...document.querySelectorAll('#prices li')];
    return parts.length === want && parts.every((p) => p.dataset.state === 'live' && p.dataset.n);
  }, n);
  await live(1);
  for (let n = 2; n <= 10; n++) {
    await page.getByRole('button', { name: 'one more' }).click();
    await live(n);
  }
  const first = await page.evaluate(() => Number(document.querySelector('#prices li').dataset.n));
  await it.until('all to show newer prices', page, (n) => [...document.querySelectorAll('#prices li')].every((p) => Number(p.dataset.n) > n + 3), first);
  it.check(connections === 1, `${connections} connections`);
  const [subs, unsubs] = ['sub', 'unsub'].map((what) => sent.filter((o) => o.op === what && o.subject === '/prices/EURUSD').length);
  it.check(subs - unsubs === 1, `${subs - unsubs} subscriptions on the server`);
  await it.shots(page, 'react');
  await page.close();
  for (const example of ['page', 'react']) await chat(it, context, `${address}${example}/?node=${it.args.clients[0]}`, example);
}
