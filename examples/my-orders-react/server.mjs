// The backend of this app: it serves its files, logs people in, and signs their tokens. Put your own login in its place:
// this one believes every name. README.md says how to run it.
import { build } from 'esbuild';
import { createHmac, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';

const secret = readFileSync(process.env.TIDEWIRE_AUTH_JWT_SECRET_FILE ?? 'jwt-secret', 'utf8').trim();
const nodes = (process.env.NODES ?? '127.0.0.1:8480').split(',');
const { outputFiles } = await build({ entryPoints: ['app.tsx'], bundle: true, format: 'esm', write: false });
const files = new Map([
  ['/', ['text/html', readFileSync('index.html')]],
  ['/app.js', ['text/javascript', outputFiles[0].text]],
  ['/worker.js', ['text/javascript', readFileSync('worker.js')]],
]);
const users = new Map(); // by session

const part = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
function token(user) {
  const now = Math.floor(Date.now() / 1000);
  // Only the shop writes orders. A customer may ask it to cancel one, and read its replies.
  const tidewire = { sub: ['/my-orders/${sub}/*', '/order-replies/${sub}/*'], pub: ['/order-requests/${sub}/*'] };
  const text = `${part({ alg: 'HS256' })}.${part({ sub: user, iat: now, exp: now + 3600, tidewire })}`;
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}

const server = createServer(async (request, response) => {
  const url = new URL(request.url, 'http://localhost');
  // Cookies ignore the port, so the header also has those of other apps, such as the tutorial's page.
  const session = /(?:^|; *)login=([\w-]+)/.exec(request.headers.cookie)?.[1];
  const answer = (type, body, more) => response.writeHead(200, { 'content-type': `${type}; charset=utf-8`, 'cache-control': 'no-store', ...more }).end(body);
  if (url.pathname === '/login' && request.method === 'POST') {
    const [id, user] = [randomUUID(), Buffer.concat(await request.toArray()).toString()];
    users.set(id, user);
    answer('application/json', JSON.stringify({ user, nodes }), { 'set-cookie': `login=${id}; HttpOnly; SameSite=Lax; Max-Age=86400` });
  } else if (url.pathname === '/logout' && request.method === 'POST') {
    users.delete(session);
    answer('text/plain', '');
  } else if (url.pathname === '/token') {
    // A tab that was left open must not get the token of the next user.
    if (users.get(session) === url.searchParams.get('user')) answer('text/plain', token(users.get(session)));
    else response.writeHead(401).end();
  } else if (files.has(url.pathname)) answer(...files.get(url.pathname));
  else response.writeHead(404).end('not found');
});
server.listen(Number(process.env.PORT ?? 3100), '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}/`));
