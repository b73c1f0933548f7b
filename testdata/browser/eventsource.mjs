import { createServer, connect } from 'node:net';
import { Stream } from './lib.mjs';

// An EventSource behind a load balancer needs no code for reconnecting. Three times, the node that
// it is connected to dies: its connections break in the middle of the data, and nobody answers
// there any more. The browser continues where it was, only by the Last-Event-ID that it keeps
// itself.
export async function run(it) {
  const balancer = new Balancer(it.args.clients);
  const address = await balancer.listen();
  it.closers.push(() => balancer.close());
  const context = await it.browser();
  const page = await it.page(context, `${address}/nothing-here`);
  const stream = new Stream(page);
  await page.exposeFunction('took', (batch) => { for (const data of batch) stream.take(JSON.parse(data)); });
  await page.evaluate(() => {
    const batch = [];
    setInterval(() => { if (batch.length) window.took(batch.splice(0)); }, 20);
    window.told = [];
    window.source = new EventSource('/sse?subject=' + encodeURIComponent('/prices/*'));
    for (const op of ['msg', 'gap', 'subbed', 'unsubbed']) {
      window.source.addEventListener(op, (event) => (op === 'msg' ? batch : window.told).push(event.data));
    }
  });
  await stream.more(100);
  for (const [i, node] of ['n1', 'n2', 'n1'].entries()) {
    it.check(balancer.kill(node) > 0, `the stream was not on ${node}`);
    it.check(await it.demo('stop', node) === 202, `${node} could not be stopped`);
    // A slow page may still report 200 records of the broken connection.
    await it.until('the next connection', page, (n) => window.told.filter((data) => JSON.parse(data).op === 'subbed').length >= n, i + 2);
    await stream.more(200);
    await it.reaches(node, 'stopped');
    it.check(await it.demo('start', node) === 202, `${node} could not be started`);
    await it.reaches(node, 'running');
    balancer.revive(node);
    const told = (await page.evaluate(() => window.told)).map((data) => JSON.parse(data));
    it.check(told.filter((op) => op.op === 'subbed').length === i + 2 && told.slice(1).every((op) => op.recovered === true), `after ${node}: ${JSON.stringify(told).slice(0, 2000)}`);
  }
  it.check(await page.evaluate(() => window.source.readyState) === 1, 'the stream is not open at the end');
  stream.judge(it, 'an EventSource over three deaths');
}

// A Balancer leads each connection to the first node that is alive.
export class Balancer {
  constructor(addresses) {
    this.nodes = addresses.map((address, i) => ({ name: `n${i + 1}`, port: Number(address.split(':')[1]), host: address.split(':')[0], dead: false, pairs: new Set() }));
    this.server = createServer((client) => this.forward(client, this.nodes.filter((n) => !n.dead)));
  }

  listen() {
    return new Promise((resolve) => this.server.listen(0, '127.0.0.1', () => resolve(`http://127.0.0.1:${this.server.address().port}`)));
  }

  forward(client, [node, ...others]) {
    client.on('error', () => {});
    if (!node) return client.destroy();
    const server = connect(node.port, node.host);
    let open = false;
    server.on('connect', () => {
      open = true;
      node.pairs.add(client);
      client.pipe(server).pipe(client);
    });
    server.on('error', () => { if (!open) this.forward(client, others); });
    server.on('close', () => { if (open) client.destroy(); });
    client.on('close', () => { node.pairs.delete(client); server.destroy(); });
  }

  // kill breaks a node's connections, and returns how many there were.
  kill(name) {
    const node = this.nodes.find((n) => n.name === name);
    node.dead = true;
    const n = node.pairs.size;
    for (const client of node.pairs) client.resetAndDestroy();
    return n;
  }

  revive(name) { this.nodes.find((n) => n.name === name).dead = false; }

  close() {
    for (const node of this.nodes) for (const client of node.pairs) client.destroy();
    this.server.close();
  }
}
