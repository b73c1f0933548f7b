// Runs the manual's examples of lists, the store and the outbox. It fails if a result is not the printed one.
//
// node offline-recipes.js '{"recipe":"device","nodes":["127.0.0.1:8080"],"source":"…","tokens":{"anna":"…"}}'
import 'fake-indexeddb/auto';
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import * as tidewire from 'tidewire';

const { Tidewire, indexedDBStore, subject } = tidewire;
const { recipe, nodes, tokens, source, rows, examples } = JSON.parse(process.argv[2]);
const print = (...words) => console.log(JSON.stringify(words));
const codeOf = (promise) => promise.then(() => 'done', (error) => error.code);
const clientOf = (user) => new Tidewire({ nodes, token: tokens[user], replies: subject('replies', user) });

/** Waits until `read` returns the wanted value. */
async function until(read, want, what) {
  const deadline = performance.now() + 20_000;
  while (!isDeepStrictEqual(read(), want) && performance.now() < deadline) await sleep(10);
  assert.deepEqual(read(), want, `${what}: got ${JSON.stringify(read())}, want ${JSON.stringify(want)}`);
}

/** Runs printed code with these variables, and returns those of its own that are named. */
async function run(code, variables, names = '') {
  const body = code.replace(/^import (\{.*\}) from 'tidewire';$/m, 'const $1 = tidewire;');
  const program = `export default async (tidewire, { ${Object.keys(variables)} }) => { ${body}\nreturn { ${names} }; }`;
  return (await import(`data:text/javascript,${encodeURIComponent(program)}`)).default(tidewire, variables);
}

/** Sets this process's time of day forward. */
function passMinutes(minutes) {
  const { now } = Date;
  Date.now = () => now() + minutes * 60_000;
}

async function readme() {
  assert.match(source, /'127\.0\.0\.1:8080'/);
  let subjects;
  await run(source.replace('127.0.0.1:8080', nodes[0]), { Tidewire, render: (records) => (subjects = [...records.keys()]) });
  await until(() => subjects.length, 1, 'the list');
  print(...subjects);
}

/** Starts a proxy to the node, which stands for a network that can fail. */
async function startNetwork() {
  const sockets = new Set();
  let isUp = true;
  const server = createServer((near) => {
    if (!isUp) return near.destroy();
    const [host, port] = nodes[0].split(':');
    const far = connect(Number(port), host);
    for (const socket of [near, far]) sockets.add(socket.on('error', () => {}));
    near.pipe(far).pipe(near);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const set = (up) => {
    isUp = up;
    for (const socket of sockets) socket.destroy();
  };
  return { address: `127.0.0.1:${server.address().port}`, set };
}

async function notes() {
  const network = await startNetwork();
  let page, screen;
  const load = async () => {
    const shown = (screen = ['', '', '', '']);
    page = await run(source, {
      nodes: [network.address],
      token: tokens.anna,
      user: { id: 'anna' },
      showNotes: (texts, isLive) => shown.splice(0, 2, texts.join(', '), String(isLive)),
      showWaiting: (texts) => (shown[2] = texts.join(', ')),
      showFailed: (texts) => (shown[3] = texts.join(', ')),
      showNotSaved: (text, code) => (shown.notSaved = code),
    }, 'k, save');
  };
  const events = {
    'Anna saves "milk"': () => page.save(1, 'milk'),
    'the network fails': () => network.set(false),
    'she saves "bread"': () => page.save(2, 'bread'),
    'she saves "taxi", which expires in ten minutes': () => page.save(3, 'taxi', { expiresMs: 600_000 }),
    'she reloads the page': () => page.k.close().then(load),
    'eleven minutes pass': () => passMinutes(11),
    'the network returns': () => {
      network.set(true);
      page.k.networkChanged(); // A browser's event `online` does this.
    },
    'she dismisses the failure': () => page.k.dismiss(page.k.refused[0].mid),
  };
  await load();
  for (const row of rows) {
    const [event, ...want] = row.split('|').slice(1, -1).map((cell) => cell.trim());
    await events[event]();
    await until(() => screen, want, event);
  }
  page.save(4, 'x'.repeat(9_000_000));
  await until(() => screen.notSaved, 'too_large', 'a note that the outbox does not take');
  print('done');
}

async function device() {
  const { openValve, serveCommands } = await run(source, { subject }, 'openValve, serveCommands');
  const app = clientOf('anna');
  const done = new Map();
  let opened = 0;
  const carryOut = () => {
    opened++;
    return { state: 'open' };
  };
  const isSent = () => until(() => app.pending[0]?.state, 'sent', 'the command');

  // The device starts only after the command is in Kafka. At its second start, it reads the first command again.
  const replyAfter = async (minutes) => {
    const reply = openValve(app);
    await isSent();
    const valve = clientOf('valve-7');
    const later = {
      subscribe: valve.subscribe.bind(valve),
      publish: valve.publish.bind(valve),
      get nodeTime() {
        return valve.nodeTime + minutes * 60_000;
      },
    };
    valve.on('warning', () => {});
    const served = serveCommands(later, done, carryOut);
    const value = await reply;
    await until(() => valve.pending.length, 0, 'the reply');
    await valve.close();
    await served;
    return JSON.stringify(value);
  };
  const results = [await replyAfter(9)];
  const first = [...done];
  results.push(await replyAfter(11));
  assert.deepEqual([...done].slice(0, 1), first);

  await app.pause();
  const unsent = codeOf(openValve(app));
  passMinutes(11);
  app.resume();
  results.push(await unsent);

  const unanswered = codeOf(openValve(app));
  await isSent();
  passMinutes(61);
  print(...results, await unanswered, `opened ${opened}`);

  const ben = clientOf('ben');
  print(await codeOf(openValve(ben)), await codeOf(ben.publish('/replies/anna/1', {})), await codeOf(clientOf('valve-7').publish('/replies/ben/1', {})));
}

async function behaviour() {
  const backend = clientOf('anna');
  for (const [index, [, code, output]] of examples.entries()) {
    const clients = [];
    class Tracked extends Tidewire {
      constructor(options) {
        super(options);
        clients.push(this);
      }
    }
    // Each example starts with Anna's three orders. Only the bulk upload leaves others, and no list follows it.
    await Promise.all([1, 2, 3, 4, 5].map((id) => backend.publish(`/orders/anna/${id}`, id <= 3 ? { state: 'open' } : null)));
    const lines = [];
    const log = (...words) => lines.at(-1) !== words.join(' ') && lines.push(words.join(' '));
    await run(code, {
      k: new Tracked({ nodes, token: tokens.anna, replies: '/replies/anna' }),
      Tidewire: Tracked,
      nodes,
      annasToken: tokens.anna,
      bensToken: tokens.ben,
      store: indexedDBStore(`example-${index}`),
      render: () => {},
      console: { log },
    });
    const want = [];
    for (const line of output.split('\n')) {
      if (line !== '* somebody adds order 4') {
        want.push(line);
        continue;
      }
      await until(() => lines, want, code);
      await backend.publish('/orders/anna/4', { state: 'open' });
    }
    await until(() => lines, want, code);
    await Promise.all(clients.map((k) => k.close()));
  }
  print('done');
}

await { readme, notes, device, behaviour }[recipe]();
process.exit(0);
