// Next.js, Remix and Vite render pages on a server first. So modules that create a client when they
// are loaded run there too.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { X509Certificate, createHash, generateKeyPairSync, sign } from 'node:crypto';
import { createSecureServer } from 'node:http2';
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

// certificate returns the options of a TLS server. Node.js cannot issue a certificate, so this writes the DER of one.
function certificate() {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const der = (tag, ...parts) => {
    const body = Buffer.concat(parts);
    return Buffer.from([tag, ...(body.length < 128 ? [] : [0x81]), body.length, ...body]);
  };
  const algorithm = Buffer.from('300506032b6570', 'hex');
  const [name, time] = [der(0x30), der(0x17, Buffer.from('200101000000Z'))];
  const body = der(0x30, der(0x02, Buffer.of(1)), algorithm, name, der(0x30, time, time), name, publicKey.export({ type: 'spki', format: 'der' }));
  const cert = new X509Certificate(der(0x30, body, algorithm, der(0x03, Buffer.of(0), sign(null, body, privateKey))));
  return { cert: cert.toString(), key: privateKey.export({ type: 'pkcs8', format: 'pem' }) };
}

// Node.js opens WebSockets over HTTP/2 where a proxy such as HAProxy offers that, and then they share one connection.
for (const answers of [true, false]) {
  test(`over HTTP/2, close() ${answers ? 'leaves the connection to its other users' : 'ends the process although the server does not answer'}`, async (t) => {
    const proxy = createSecureServer({ ...certificate(), settings: { enableConnectProtocol: true } }).listen(0, '127.0.0.1');
    t.after(() => proxy.close());
    proxy.on('stream', (stream, headers) => {
      stream.on('error', () => {});
      stream.respond({ 'sec-websocket-protocol': 'tidewire.v1.json' });
      // The request outlasts the second that the client gives a server to answer a close.
      if (headers[':method'] === 'GET') return void setTimeout(() => stream.end('whole'), 2500);
      const text = JSON.stringify({ op: 'welcome', version: 1, node: 'n', session: 's', auth: 'none' });
      stream.write(Buffer.from([0x81, text.length, ...Buffer.from(text)]));
      stream.on('data', (frame) => answers && frame[0] === 0x88 && stream.end(Buffer.from([0x88, 0])));
    });
    await once(proxy, 'listening');
    const host = `127.0.0.1:${proxy.address().port}`;
    const out = await run(`
      process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0';
      const k = new Tidewire({ nodes: ['wss://${host}'] });
      await new Promise((resolve) => k.on('live', resolve));
      const response = ${answers} && await fetch('https://${host}/');
      await k.close();
      console.log(response ? await response.text() : 'closed');
    `);
    assert.equal(out, answers ? 'whole' : 'closed');
  });
}
