import { once } from 'node:events';
import { createServer } from 'node:http';
import { Balancer } from './eventsource.mjs';
import { Stream } from './lib.mjs';

// If a service worker forwards the request of an EventSource, Chromium loses the Last-Event-ID, or
// ends the stream for good when its connection breaks. A page that opens its stream again by itself
// misses nothing (docs/reference/subscriptions.md).
const FILES = {
  '/': ['text/html', '<!doctype html><title>passed on</title>'],
  '/worker.js': ['text/javascript', `
    addEventListener('install', () => skipWaiting());
    addEventListener('activate', (event) => event.waitUntil(clients.claim()));
    addEventListener('fetch', (event) => event.respondWith(fetch(event.request)));
  `],
};

export async function run(it) {
  const server = createServer((request, response) => {
    const [type, text] = FILES[request.url] ?? ['text/plain', ''];
    response.writeHead(text ? 200 : 404, { 'Content-Type': type }).end(text);
  }).listen(0, '127.0.0.1');
  it.closers.push(() => { server.closeAllConnections(); server.close(); });
  await once(server, 'listening');
  const balancer = new Balancer(it.args.clients);
  const address = await balancer.listen();
  it.closers.push(() => balancer.close());
  const context = await it.browser();
  const page = await it.page(context, `http://127.0.0.1:${server.address().port}/`);
  const stream = new Stream(page);
  await page.exposeFunction('took', (batch) => { for (const data of batch) stream.take(JSON.parse(data)); });
  await page.evaluate(async (url) => {
    await navigator.serviceWorker.register('/worker.js');
    while (!navigator.serviceWorker.controller) await new Promise((resolve) => setTimeout(resolve, 20));
    const batch = [];
    setInterval(() => { if (batch.length) window.took(batch.splice(0)); }, 20);
    window.opened = 0; // This many streams have got their first event.
    let place = '';
    const follow = () => {
      const es = new EventSource(url + (place && `&lastEventId=${place}`));
      es.addEventListener('subbed', () => window.opened++, { once: true });
      es.addEventListener('msg', (e) => {
        place = e.lastEventId;
        batch.push(e.data);
      });
      es.onerror = () => {
        es.close();
        setTimeout(follow, 1000 * Math.random());
      };
    };
    follow();
  }, `${address}/sse?subject=${encodeURIComponent('/prices/*')}`);
  await stream.more(100);
  for (let i = 0; i < 3; i++) {
    balancer.kill('n1');
    balancer.revive('n1');
    // A slow page may still report 200 records of the broken stream.
    await it.until('the next stream', page, (n) => window.opened >= n, i + 2);
    await stream.more(200);
  }
  stream.judge(it, 'an EventSource behind a service worker');
}
