// A node that sends what a test tells it to, and notes what it receives.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { performance } from 'node:perf_hooks'; // works even if a test has removed the global one
import { WebSocketServer } from 'ws';
import { Queue } from './queue.js';

class Conn {
  ops = new Queue();
  closed = new Queue();
  spoke = 0; // when the last frame was sent
  pings = 0; // how many pings were answered

  constructor(ws) {
    this.ws = ws;
    ws.on('message', (frame, binary) => {
      for (const line of String(frame).split('\n')) {
        let op = { op: 'not JSON', binary, text: line };
        try {
          op = JSON.parse(line);
        } catch {
          // The test gets the text.
        }
        if (op.op === 'ping') {
          this.pings++;
          this.send(JSON.stringify({ op: 'pong', id: op.id }));
        } else this.ops.push({ op, at: performance.now() });
      }
    });
    ws.on('error', () => {});
    ws.on('close', () => this.closed.push(performance.now()));
  }

  send(frame) {
    this.spoke = performance.now();
    this.ws.send(frame);
  }
}

export class Node {
  accepted = new Queue();
  pages = new Queue(); // requests for /state that wait for their answer
  earlier = new Queue(); // These requests for /history wait for their answer.
  conn = null;

  constructor(name) {
    this.name = name;
  }

  async start(port = 0) {
    this.http = createServer((request, response) => {
      const url = new URL(request.url, 'http://node');
      if (url.pathname === '/state') this.pages.push({ after: url.searchParams.get('after'), response });
      else if (url.pathname === '/history') this.earlier.push({ query: url.searchParams, token: request.headers.authorization?.slice('Bearer '.length), response });
      else response.writeHead(426).end();
    }).listen(port, '127.0.0.1');
    this.server = new WebSocketServer({
      server: this.http, path: '/ws', handleProtocols: (names) => (names.has('tidewire.v1.json') ? 'tidewire.v1.json' : false),
    });
    this.server.on('connection', (ws) => this.accepted.push({ conn: new Conn(ws), at: performance.now() }));
    await once(this.server, 'listening');
    this.port = this.server.address().port;
    this.url = `ws://127.0.0.1:${this.port}/ws`;
  }

  async givePage({ after, records, next, at }) {
    const asked = await this.pages.next(`a request for a page on ${this.name}`);
    if (asked.after !== after) throw new Error(`the client asks for the page after ${asked.after}`);
    asked.response.writeHead(200, { 'Tidewire-Vector': JSON.stringify(at), ...(next && { 'Tidewire-Next': next }) }).end(JSON.stringify(records));
  }

  // nextAsked returns the parameters of the next request for /history, which answer then answers.
  async nextAsked() {
    const { query, token, response } = await this.earlier.next(`a request for earlier records on ${this.name}`);
    this.response = response;
    return { subject: query.get('subject'), before: JSON.parse(query.get('before')), limit: Number(query.get('limit')), token };
  }

  answer({ records, before, more, limited, warning, status = 200, error }) {
    const headers = { Before: JSON.stringify(before), More: more, 'Last-Limited': limited, Warning: warning };
    for (const [name, value] of Object.entries(headers)) if (value !== undefined) this.response.setHeader(`Tidewire-${name}`, String(value));
    this.response.writeHead(status).end(JSON.stringify(error ? { op: 'error', ...error } : records));
  }

  async stop() {
    for (const ws of this.server.clients) ws.terminate();
    this.server.close();
    this.http.close();
    this.http.closeAllConnections();
    await Promise.all([once(this.server, 'close'), once(this.http, 'close')]);
  }
}
