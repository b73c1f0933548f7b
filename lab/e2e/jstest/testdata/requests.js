// One start of an app that makes requests. It prints a line of JSON for what it has to say, and ends without closing its
// client, as an app that is killed.
//
// node requests.js '{"start":"offline","nodes":["127.0.0.1:8080"],"store":"/a/folder","tokens":{"anna":"…"}}'
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { subject, Tidewire } from 'tidewire';

const { start, nodes, store: folder, tokens } = JSON.parse(process.argv[2]);
const say = (what) => console.log(JSON.stringify(what));
const until = async (isTrue) => {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, 10));
};
const file = (key) => join(folder, encodeURIComponent(key));
const store = {
  getItem: (key) => (existsSync(file(key)) ? readFileSync(file(key), 'utf8') : null),
  setItem: (key, text) => writeFileSync(file(key), text),
  removeItem: (key) => rmSync(file(key), { force: true }),
  getAllKeys: () => readdirSync(folder).map(decodeURIComponent),
};
const stored = (part) => store.getAllKeys().filter((key) => key.includes(`/${part}/`)).length;
// With the option WebSocket a client connects at once, as in a page, and sends what its store has.
const open = (user, options) => new Tidewire({ nodes, WebSocket, token: tokens[user], storeKey: user, replies: subject('replies', user), ...options });
const outcome = (request) => request.then((reply) => reply.value, (error) => error.code);
const ask = (k, text, options) => outcome(k.request('/commands/7', text, options));
const five = (name) => [1, 2, 3, 4, 5].map((n) => `${name} ${n}`);

class Unplugged {
  constructor() {
    throw new Error('flight mode');
  }
}

const starts = {
  async offline() {
    const k = open('anna', { store, WebSocket: Unplugged });
    for (const text of five('offline')) void ask(k, text);
    await until(() => stored('out') === 5);
    say(k.pending.map((p) => p.state));
  },

  async unanswered() {
    const k = open('anna', { store });
    await until(() => stored('wait') === 5 && !stored('out'));
    say(k.pending.map((p) => p.state));
  },

  async answered() {
    const k = open('anna', { store });
    const told = [];
    k.on('reply', ({ request, reply, error }) => told.push(`${request.value}: ${reply?.value ?? error.code}`));
    for (const text of five('online')) void ask(k, text).then((value) => told.push(`${text}: ${value}`));
    await until(() => stored('wait') === 10 && k.node);
    say([k.node]);
    await until(() => !k.pending.length && !stored('wait'));
    say(told.sort());
  },

  async again() {
    const k = open('anna', { store });
    const told = [];
    k.on('reply', ({ request }) => told.push(request.value));
    say([await ask(k, 'last'), ...told, ...k.pending, ...k.refused]);
  },

  async users() {
    say(await Promise.all(Object.keys(tokens).map(async (user) => `${user}: ${await ask(open(user), user, { mid: 'a/*/50%' })}`)));
  },

  async unreadable() {
    const all = ['/hidden/anna', '/absent/anna', '/replies/ben', '/commands/anna'];
    // A configured topic may still be created, so that request waits, unsent, until it expires.
    const options = { '/absent/anna': { expiresMs: 3000 } };
    say(await Promise.all(all.map(async (replies) => `${replies}: ${await ask(open('anna', { replies }), 'unreadable', options[replies])}`)));
  },
};

await starts[start]();
process.exit(0);
