// Next.js, Remix and Vite render pages on a server first. So modules that create a client when they
// are loaded run there too.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createHash } from 'node:crypto';
import { createServer } from 'node:net';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { createElement } from 'react';
import { renderToString } from 'react-dom/server';
import { useSubscription } from '../examples/react/useSubscription.js';

const cwd = fileURLToPath(new URL('../', import.meta.url));

// run runs a module in its own process, which must end by itself, and returns what it printed.
async function run(code) {
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', `import { Tidewire } from 'tidewire'; ${code}`], { cwd, timeout: 20_000 });
  return stdout.trim();
}

test('a client that is created on a server does not connect, and does not keep the process running', async (t) => {
  const node = createServer(() => assert.fail('somebody connected')).listen(0, '127.0.0.1');
  t.after(() => node.close());
  await once(node, 'listening');
  const make = `const k = new Tidewire({ nodes: ['127.0.0.1:${node.address().port}'], token: () => localStorage.token }); k.on('denied', () => {}); console.log(k.state);`;
  assert.equal(await run(`delete globalThis.WebSocket; ${make}`), 'connecting');
  assert.equal(await run(make), 'connecting');
});

test('without a WebSocket, using the client is an error', async () => {
  const out = await run(`
    delete globalThis.WebSocket;
    const k = new Tidewire({ nodes: ['127.0.0.1:1'] });
    k.on('live', () => {});
    k.resume();
    for (const use of [() => k.subscribe('/a'), () => k.publish('/a', 1)]) await (async () => use())().catch((e) => console.log(e.name, e.message.includes("'ws'")));
  `);
  assert.equal(out, 'TypeError true\nTypeError true');
});

test('a client connects as soon as it is used, even if only to wait until it is live', async () => {
  for (const use of ["k.on('live', () => {})", "k.subscribe('/a')", "k.publish('/a', 1).catch(() => {})", 'k.resume()', 'setInterval(() => k.state, 10)', 'setInterval(() => k.node, 10)']) {
    const out = await run(`
      globalThis.WebSocket = class { constructor(url) { console.log(url); process.exit(); } };
      const k = new Tidewire({ nodes: ['127.0.0.1:1'] });
      ${use};
    `);
    assert.equal(out, 'ws://127.0.0.1:1/ws', use);
  }
});

test('the hook renders on a server', () => {
  const Prices = () => createElement('p', null, useSubscription({}, '/prices/*', { history: 3 }).state);
  assert.equal(renderToString(createElement(Prices)), '<p>connecting</p>');
});

// The server does not even answer the close: its machine is down, or a firewall has forgotten the
// connection.
test('a process ends after close() although the server does not answer any more', async (t) => {
  const open = new Set();
  const node = createServer((s) => {
    open.add(s);
    s.on('error', () => {});
    s.once('data', (request) => {
      const key = /sec-websocket-key: *(\S+)/i.exec(String(request))?.[1];
      if (!key) return void s.write('HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nt', () => s.once('data', (again) => upgrade(/sec-websocket-key: *(\S+)/i.exec(String(again))[1])));
      upgrade(key);
    });
    const upgrade = (key) => {
      const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
      s.write(`HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Protocol: tidewire.v1.json\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
      const text = JSON.stringify({ op: 'welcome', version: 1, node: 'n', session: 's', auth: 'none' });
      s.write(Buffer.concat([Buffer.from([0x81, text.length]), Buffer.from(text)]));
    };
  }).listen(0, '127.0.0.1');
  t.after(() => {
    for (const s of open) s.destroy();
    node.close();
  });
  await once(node, 'listening');
  const host = `127.0.0.1:${node.address().port}`;
  // If the token comes from the same host, the WebSocket may use the connection of that request.
  for (const token of ['undefined', `() => fetch('http://${host}/token').then((r) => r.text()).then(() => null)`]) {
    const out = await run(`const k = new Tidewire({ nodes: ['${host}'], token: ${token} }); k.on('live', () => k.close().then(() => console.log('closed')));`);
    assert.equal(out, 'closed');
  }
  const began = performance.now();
  await run(`import WebSocket from 'ws'; const k = new Tidewire({ nodes: ['${host}'], WebSocket }); k.on('live', () => k.close());`);
  assert.ok(performance.now() - began < 15_000, 'close() waited for the server');
});
