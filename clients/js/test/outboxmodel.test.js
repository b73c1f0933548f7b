// Anna's app publishes, asks, holds and withdraws under a quota while its tabs are paused, hidden and killed, and while the network,
// the store and the token function fail. The seed chooses these, the timing of everything, the platform, the number of tabs, and
// whether there are Web Locks. testdata/phones/README.md lists the invariants under "The model".
import assert from 'node:assert/strict';
import { HIDDEN_MS } from './support/outbox/app.js';
import { GATED } from './support/outbox/node.js';
import { World } from './support/outbox/world.js';
import { testModel } from './support/sim/seeds.js';
import { watch } from './support/table.js';

const STEPS = 30;
// Seed 152 found a publish that overtook another, and 837 one that had expired although it was written. More choices
// would give them other steps.
const PINNED_SEEDS = [152, 837];

function publish({ sim, world, app }) {
  const subject = sim.oneOf(['/notes/a', '/notes/a', '/notes/b', GATED]);
  return world.publish(app, { subject, isRequest: !sim.pick(3), expiresMs: sim.oneOf([undefined, undefined, undefined, undefined, 20, 2000]) });
}

/** Many publishes to one subject are made at once, so that the next steps meet several in flight. */
function upload({ sim, world, app }) {
  const subject = sim.oneOf(['/notes/a', '/notes/a', GATED]);
  for (let left = sim.oneOf([3, 6, 20]); left > 0; left--) {
    world.publish(app, { subject, isRequest: !sim.pick(10), isRefused: !sim.pick(10), expiresMs: sim.pick(10) ? undefined : sim.oneOf([20, 2000]) });
  }
}

function breakStore({ sim, world }) {
  const kind = sim.oneOf(['fail', 'fail', 'fail_late', 'full', 'vanish', 'die']);
  const calls = kind === 'vanish' || kind === 'die' ? 1 : sim.oneOf([1, 1, 2, 3, 6, Infinity]);
  world.breakStore({ kind, calls, after: sim.pick(sim.oneOf([3, 10, 40])), bytes: sim.oneOf([0, 300, 1000]) });
}

/** The app leaves the screen. React Native then stops its timers, and the pause must end without them. */
async function leaveScreen({ sim, world, app }) {
  if (app.tab.document) return app.isHidden || app.hide();
  const ended = app.handles.length ? [...app.handles].map(() => app.release()) : [app.pause()];
  if (!world.mayStopTimers) return;
  app.stopTimers();
  const hasEnded = await Promise.race([Promise.all(ended).then(() => true), sim.sleep(200_000)]);
  // The client's README names this exception: without a token to reuse, only a timer can end the wait for one.
  assert.ok(hasEnded || (!app.hasToken && app.hasHungCall), `a pause of ${app.tab.name} does not end without timers`);
}

/** A tab that opens without a network must show what closed tabs have left, whichever other tabs are open. */
async function reloadOffline({ sim, world, app }) {
  world.node.isDown = true;
  world.node.cut();
  world.login = 'anna';
  const { k, tab } = world.restart(app);
  world.healStore();
  const hidden = () => world.ledger.notes.find((note) => note.app.tab.isDead && note.isOpen && !note.isWritten && !k.pending.some((p) => p.mid === note.mid));
  await sim.until(() => `${tab.name} shows ${hidden().mid}`, () => !hidden());
}

/** With Ben's token, nothing of Anna's store is shown or changed. */
async function benStarts({ sim, world }) {
  const { items } = world.device;
  world.healStore();
  if (![...items].some(([key, text]) => key.includes('/session/') && text.includes('anna') && items.has(key.replace(/\/owner$/, '')))) return;
  world.healNetwork();
  world.login = 'ben';
  const before = JSON.stringify([...items]);
  for (const app of world.apps) world.restart(app).abandon();
  await sim.until("Ben's connections", () => world.apps.every(({ k }) => k.state === 'live'));
  await sim.sleep(2000);
  assert.ok(world.apps.every(({ k }) => !k.pending.length && !k.refused.length), "Ben sees Anna's publishes");
  assert.equal(JSON.stringify([...items]), before, "Ben has changed Anna's store");
  world.login = 'anna';
  for (const app of world.apps) world.restart(app);
}

/** The backend may never answer the first request, which then ends in its time. */
function requestInTurn({ sim, world, app }) {
  const first = world.publish(app, { subject: '/notes/first', isRequest: true, isSlow: !sim.pick(3), replyMs: 8000 });
  world.publish(app, { subject: '/notes/second', isRequest: true, after: first.mid });
}

/** The page is loaded again with a stored publish, and has no token at first. */
async function logInLate(step) {
  const { sim, world, app } = step;
  world.node.isDown = true;
  world.node.cut();
  publish(step);
  await sim.sleep(1000);
  world.login = 'null';
  world.healNetwork();
  world.restart(app);
  await sim.sleep(sim.oneOf([3000, 40_000]));
  await world.settle();
}

/** The token is missing for a moment, which only the second connection of an overlapping list notices. */
async function connectWithoutToken({ sim, world, app }) {
  world.openList(app);
  await world.settle();
  world.login = 'null';
  const detail = watch(app.k.list('/t/a', { store: false }));
  await sim.sleep(sim.oneOf([500, 5000]));
  detail.stop();
  await world.settle();
}

/** Requests that wait for a backend leave the app its share of the quota, and end in their time without one. */
async function fillQuota({ sim, world, app }) {
  const { node } = world;
  const ask = (options) => world.publish(app, { subject: '/notes/many', isRequest: true, ...options });
  await sim.sleep(120_000); // The node still counts the subscriptions of dead connections.
  world.setQuota(node.active + sim.oneOf([2, 4, 7]));
  const slow = Array.from({ length: 8 }, () => ask({ isSlow: true, replyMs: 86_400_000 }));
  await sim.until('the slow requests are sent', () => slow.every((note) => note.isWritten));
  await sim.sleep(sim.oneOf([2000, 40_000]));
  const list = watch(app.k.list('/more/*', { store: false }));
  const quick = ask({});
  // A list that is refused for good takes no subscription from a few requests.
  await sim.until('a reply and a list beside slow requests', () => quick.replies && (list.now.isLive || !node.quotaRetryMs));
  if (!sim.pick(2)) {
    world.login = 'null';
    node.cut();
    await sim.sleep(10_000);
    world.login = 'anna';
  }
  world.setQuota(0);
  const late = ask({ isSlow: true, replyMs: 5000 });
  await sim.until('a request ends without a free subscription', () => late.failure);
  list.stop();
  for (const note of slow) node.reply(note.mid);
  await world.settle();
  assert.ok(slow.every((note) => note.replies), 'a slow request has lost its reply');
}

const weighted = ([weight, take]) => Array.from({ length: weight }, () => take);

// Each step has a weight. A fault lasts until another step ends it.
const CHOICES = [
  [18, publish],
  [4, (step) => {
    const { sim, world, app } = step;
    app.withdraw(app.k.pending.length ? world.ledger.noteOf(sim.oneOf(app.k.pending)) : publish(step));
  }],
  [2, ({ sim, world, app }) => app.k.refused.length && app.dismiss(world.ledger.noteOf(sim.oneOf(app.k.refused)))],
  [2, ({ world }) => world.changeRow()],
  [1, ({ world, app }) => world.openList(app)],
  [2, ({ world: { node } }) => (node.isGateOpen = !node.isGateOpen)],

  [3, ({ world: { node } }) => {
    node.isDown = true;
    node.cut();
  }],
  [2, ({ world: { node } }) => node.cut()],
  [2, ({ world: { node } }) => (node.losesAnswers = true)],
  [1, ({ world: { node } }) => (node.isUnavailable = true)],
  [5, ({ world }) => world.healNetwork()],
  [3, ({ sim, world }) => {
    world.node.network.dropSilently();
    for (const app of world.apps) if (sim.pick(4)) app.networkChanged(!!app.tab.document && !sim.pick(2));
  }],
  [4, breakStore],
  [4, ({ world }) => world.healStore()],
  [2, ({ sim, world }) => (world.login = sim.oneOf(['hang', 'throw', 'null']))],
  [3, ({ world }) => (world.login = 'anna')],

  [3, ({ app }) => app.keep()],
  [3, ({ app }) => void (app.handles.length && app.release())],
  [3, ({ app }) => void app.pause()],
  [2, ({ app }) => app.resume()],
  [4, leaveScreen],
  [4, ({ app }) => {
    app.startTimers();
    if (app.tab.document) app.show();
    else app.keep();
  }],
  [4, ({ sim, world, app }) => world.restart(app, !sim.pick(4))],
  [1, async ({ sim, world, app }) => {
    app.startTimers();
    app.abandon();
    await sim.settled('close', Promise.race([app.k.close(), new Promise((resolve) => app.tab.onKill.add(resolve))]));
    world.restart(app);
  }],
  [1, reloadOffline],
  [1, benStarts],
  [3, ({ sim }) => sim.sleep(sim.oneOf([1000, 1000, 6000, HIDDEN_MS + 1000, 25_000]))],
  [2, ({ world }) => world.settle()],
].flatMap(weighted);

const MORE_CHOICES = [
  [8, upload],
  [2, ({ sim, world }) => (world.node.limitsEach = sim.oneOf([2, 5]))],
  [4, requestInTurn],
  [3, ({ sim, app }) => app.changeHold(sim.pick(3) && 1 + sim.pick(1000))],
  [3, ({ sim, world }) => world.setQuota(sim.pick(4))],
  [1, logInLate],
  [1, connectWithoutToken],
].flatMap(weighted);

/** The next start has the refused publishes that were not dismissed, and a logout then empties the store and all tabs. */
async function restartAndLogOut(sim, world) {
  const { k } = world.restart(world.apps[0]);
  const isListed = (note) => k.refused.some(({ mid }) => mid === note.mid);
  const gone = () => world.ledger.notes.find((note) => note.isKept && !note.removals && !note.wasWiped && !isListed(note));
  await sim.until(() => `${gone()?.mid} is refused, or a connection`, () => !gone() && k.state === 'live');
  await world.settle();
  const back = world.ledger.notes.find((note) => note.isDismissed && !note.mayRace && !note.wasWiped && isListed(note));
  assert.ok(!back, `${back?.mid} was dismissed, but is back`);
  for (const app of world.apps) app.abandon();
  await sim.settled('the logout', k.logout());
  const isEmpty = (app) => !app.k.pending.length && !app.k.refused.length && !app.list?.now.records.size;
  await sim.until(() => `the logout empties all: ${[...world.device.items.keys()]}`, () => !world.device.items.size && world.apps.every(isEmpty));
}

async function play(sim) {
  const world = new World(sim);
  const choices = PINNED_SEEDS.includes(sim.seed) ? CHOICES : [...CHOICES, ...MORE_CHOICES];
  world.node.hasPipelining = !PINNED_SEEDS.includes(sim.seed) && sim.pick(5) > 0;
  world.changeRow();
  for (let n = 0; n < STEPS; n++) {
    world.revive();
    await sim.oneOf(choices)({ sim, world, app: sim.oneOf(world.apps) });
    await sim.sleep(5 * sim.delay('step'));
    for (const app of world.apps) app.checkPaused();
  }
  await world.settle();
  for (const app of world.apps) app.keep();
  await world.settle();
  if (!sim.pick(4)) await fillQuota({ sim, world, app: sim.oneOf(world.apps) });
  await restartAndLogOut(sim, world);
  world.checkSnapshots();
  assert.deepEqual(world.node.errors, []);
}

// Seed 173 found a hidden page that never paused because of another tab's publishes.
testModel('publishes are written once or failed, and the lifecycle holds', import.meta.url, `1-150,173,${PINNED_SEEDS}`, play);
