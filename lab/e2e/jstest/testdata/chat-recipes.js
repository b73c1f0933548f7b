// Runs the manual's recipe for a room or for a model's answer, and prints what its users see.
//
// node chat-recipes.js '{"recipe":"room","nodes":["127.0.0.1:8080"],"source":"const room = …","tokens":{"eva":"…"}}'
import { Tidewire } from 'tidewire';

const { recipe, nodes, source, tokens } = JSON.parse(process.argv[2]);
const print = (words) => console.log(JSON.stringify(words));
const until = async (isTrue) => {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, 10));
};
const next = (emitter, event) => new Promise((resolve) => emitter.on(event, resolve));
const stored = new Map();
const localStorage = { getItem: (key) => stored.get(key) ?? null, setItem: (key, text) => stored.set(key, String(text)) };

function connect(user) {
  const k = new Tidewire({ nodes, token: tokens[user] });
  k.on('warning', () => {});
  return k;
}

/** Runs the printed code with these variables, and returns those of its own that are named. */
async function run(variables, names) {
  const program = `export default async ({ ${Object.keys(variables)} }) => { ${source}\nreturn { ${names} }; }`;
  return (await import(`data:text/javascript,${encodeURIComponent(program)}`)).default(variables);
}

let gaps = 0;

async function openRoom(me) {
  const page = { k: connect(me), lines: [], has: (text) => page.lines.some((line) => line.text === text) };
  const show = (lines) => (page.lines = lines);
  Object.assign(page, await run({ k: page.k, me, show, localStorage }, 'room, showEarlier, say, edit, markRead, countUnread'));
  page.markRead(); // A room that has not opened yet must keep the stored position.
  page.room.on('gap', () => gaps++);
  await until(() => ['live', 'denied'].includes(page.room.state));
  return page;
}

const printLines = (page) => print(page.lines.map(({ author, text }) => `${author}: ${text}`));
const codeOf = (promise) => promise.then(() => 'done', (error) => error.code);

async function room() {
  const [eva, ben] = [await openRoom('eva'), await openRoom('ben')];
  const mallory = connect('mallory');
  const refusals = [(await next(mallory.subscribe('/chat/lobby', { last: 5 }), 'denied')).code, await codeOf(mallory.publish('/chat/lobby', {}))];
  const start = (name, { room: { hasEarlier, lastLimited } }) => `${name} ${hasEarlier} ${lastLimited}`;
  print([start('eva', eva), start('ben', ben), ...refusals.map((code) => `mallory ${code}`)]);
  await until(() => eva.has('from a service'));

  // Eva's clock is a year behind, and goes backwards while she writes.
  await eva.k.pause();
  const { now } = Date;
  const written = Array.from({ length: 60 }, (_, i) => {
    Date.now = () => now() - 365 * 86_400_000 - i * 60_000;
    return eva.say(`offline ${i + 1}`);
  });
  Date.now = now;
  await ben.say('hello');
  eva.k.resume();
  await Promise.all(written);
  await until(() => eva.has('offline 60') && ben.has('offline 60'));

  const line = (n) => eva.lines.find(({ text }) => text === `offline ${n}`);
  await Promise.all([eva.edit(line(1), 'edited'), eva.edit(line(2), null)]);
  await until(() => eva.has('edited') && !eva.has('offline 2'));
  eva.markRead();
  await ben.edit(line(3), 'forged');
  await ben.edit(line(4), null);
  await ben.k.publish('/chat/lobby', { id: 'x', text: 'as eva', author: 'eva', 'tidewire-user': 'eva' });
  await ben.k.publish('/chat/lobby', { id: line(5).id, text: 'same id' });
  for (const junk of ['no object', null, [1], { edits: {}, text: 7 }]) await ben.k.publish('/chat/lobby', junk);
  const forgery = await codeOf(ben.k.publish('/chat/lobby', { id: 'y', text: 'as eva' }, { headers: { 'tidewire-user': 'eva' } }));
  await ben.say('bye');

  await until(() => eva.has('bye') && ben.has('bye'));
  printLines(eva);
  printLines(ben);
  const counts = [];
  for (const user of ['ben', 'eva']) {
    const reloaded = await openRoom(user);
    while (reloaded.room.hasEarlier) await reloaded.showEarlier();
    printLines(reloaded);
    let unread = 0;
    await next(reloaded.countUnread((count) => (unread = count)), 'live');
    counts.push(`${user} has ${unread} unread`);
  }
  print([forgery, ...counts, `gaps ${gaps}`]);
}

async function answer() {
  const read = async (user, onPiece = () => {}) => {
    const pieces = [];
    const output = { append: (text) => onPiece(pieces.push(text), text), prepend: (...texts) => pieces.unshift(...texts) };
    await run({ k: connect(user), output }, '');
    return pieces.join('');
  };
  const fromTheStart = await read('anna', (count, text) => count === 1 && print([text]));
  print([fromTheStart, await read('anna'), await codeOf(read('ben'))]);
}

await { room, answer }[recipe]();
process.exit(0);
