// The backend of this page: it logs people in, says who they are, and signs their tokens. Put your
// own login in its place: this one believes every name. docs/tutorial.md says how to run it.
import { createHmac, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';

const secret = readFileSync(process.env.TIDEWIRE_AUTH_JWT_SECRET_FILE ?? 'jwt-secret', 'utf8').trim();
const nodes = (process.env.NODES ?? '127.0.0.1:8380').split(',');
const file = (path) => readFileSync(new URL(path, import.meta.url));
const users = new Map(); // by session

const part = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
function token(user) {
  const now = Math.floor(Date.now() / 1000);
  const text = `${part({ alg: 'HS256' })}.${part({ sub: user, iat: now, exp: now + 3600 })}`;
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}

// This page is shown only without a session, so it ends the tabs that still show the last user's orders.
const login = `<!doctype html><meta name="viewport" content="width=device-width"><title>Log in</title>
<form method="post" action="/login"><input name="user" aria-label="Name" placeholder="anna" required> <button>Log in</button></form>
<script>new BroadcastChannel('logout').postMessage(null)</script>`;

const server = createServer(async (request, response) => {
  // Cookies ignore the port, so the header also has those of other apps, whose names may end like this one.
  const id = /(?:^|; *)session=([\w-]+)/.exec(request.headers.cookie)?.[1];
  const user = users.get(id);
  const answer = (type, body) => response.writeHead(200, { 'content-type': `${type}; charset=utf-8`, 'cache-control': 'no-store' }).end(body);
  if (request.url === '/login' && request.method === 'POST') {
    const form = new URLSearchParams(Buffer.concat(await request.toArray()).toString());
    const fresh = randomUUID();
    users.set(fresh, form.get('user'));
    response.writeHead(303, { location: '/', 'set-cookie': `session=${fresh}; HttpOnly; SameSite=Lax` }).end();
  } else if (request.url === '/logout') {
    users.delete(id);
    response.writeHead(303, { location: '/', 'set-cookie': 'session=; Max-Age=0' }).end();
  } else if (request.url === '/tidewire.js') answer('text/javascript', file('../../cmd/tidewire-demo/page/tidewire.js'));
  else if (request.url === '/session') answer('application/json', JSON.stringify(user ? { user, nodes, token: token(user) } : { nodes }));
  else if (request.url === '/') answer('text/html', user ? file('index.html') : login);
  else response.writeHead(404).end('not found');
});
server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}/`));
