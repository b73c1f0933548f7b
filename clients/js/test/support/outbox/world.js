// This file has the device of the outbox model with its faults, and the checks for when the faults have stopped.
import assert from 'node:assert/strict';
import { Device } from '../sim/device.js';
import { jwt } from '../table.js';
import { App } from './app.js';
import { Ledger } from './ledger.js';
import { OutboxNode } from './node.js';

const TOKENS = { anna: jwt('anna'), ben: jwt('ben') };
const ROWS = ['/t/a', '/t/d', '/t/g']; // They share a partition, so a list goes through their states in order.

export class World {
  ledger = new Ledger();
  /** The token function returns a token of this user, or else does this: `hang`, `throw` or `null`. */
  login = 'anna';

  #wasLoggedOut = false;
  #storeFault;
  #states = new Set(['']);
  #lists = [];

  constructor(sim) {
    this.sim = sim;
    this.platform = sim.oneOf(['browser', 'browser', 'browser', 'browser', 'ReactNative', 'node']);
    const isBrowser = this.platform === 'browser';
    this.mayStopTimers = this.platform === 'ReactNative';
    this.node = new OutboxNode(sim, (op, user) => this.#written(op, user));
    this.device = new Device(this.node.network, { hasLocks: isBrowser && sim.pick(3) > 0, product: this.platform });
    this.device.storeFault = (...call) => this.#strike(...call);
    this.apps = Array.from({ length: isBrowser ? 1 + sim.pick(3) : 1 }, (_, i) => this.#newApp(i > 0 && !sim.pick(2)));
    this.hasTabs = this.apps.length > 1;
    sim.trace?.(this.platform, 'has locks:', this.device.hasLocks);
  }

  async token(app) {
    const { tab } = app;
    const { login, sim } = this;
    sim.trace?.(tab.name, 'asks for a token:', login);
    app.hasHungCall ||= login === 'hang';
    await new Promise((resolve) => login === 'hang' || sim.after(sim.delay('token'), tab.task(resolve)));
    if (login === 'throw') throw new Error('no token now');
    if (login === 'null') this.#wasLoggedOut = true;
    app.hasToken = login !== 'null';
    return TOKENS[login];
  }

  publish(app, options) {
    const note = app.publish(options);
    note.mayRepeatReply = !!this.#storeFault || (this.hasTabs && !this.device.hasLocks);
    note.mayRace = this.hasTabs && !this.device.hasLocks;
    return note;
  }

  unstored(note) {
    note.isUnstored = true;
    note.isOwed = false;
    // It may overtake what only the store knows of: the publishes of other tabs and of earlier starts.
    note.earlier = note.earlier.filter((other) => other.app === note.app);
    note.isUnordered ||= this.hasTabs;
  }

  setQuota(quota) {
    this.sim.trace?.('the quota is', quota);
    this.ledger.hadQuota = true;
    this.node.quota = quota;
    this.node.quotaRetryMs = this.sim.oneOf([5000, 5000, undefined]);
  }

  changeRow() {
    this.node.put(this.sim.oneOf(ROWS), this.sim.pick(4) ? this.node.ts : null);
    this.#states.add(this.#trueRows());
  }

  openList(app) {
    app.openList();
    this.#lists.push(app.list);
  }

  /** Lets `after` calls of the store pass, and then has this fault of testdata/phones/README.md for `calls` calls. */
  breakStore(fault) {
    this.sim.trace?.('the store breaks', JSON.stringify(fault));
    this.#storeFault = fault;
    this.#forgiveRepeats();
  }

  /** Ends an app if it still runs, and starts the next one in its place. */
  restart(app, isHidden = false) {
    this.#kill(app.tab);
    const next = this.#newApp(isHidden);
    this.apps[this.apps.indexOf(app)] = next;
    return next;
  }

  /** Restarts the apps that the store's fault `die` has ended. */
  revive() {
    for (const app of this.apps) if (app.tab.isDead) this.restart(app);
  }

  healStore() {
    this.#storeFault = undefined;
    this.revive();
  }

  healNetwork() {
    const { node } = this;
    if (node.losesAnswers) node.cut(); // A connection that has lost frames cannot go on.
    node.isDown = node.losesAnswers = node.isUnavailable = false;
    node.limitsEach = Infinity;
  }

  /** Ends all faults, and waits until the apps have made up for them. Paused and hidden tabs stay so. */
  async settle() {
    const { sim, ledger } = this;
    sim.trace?.('all faults stop');
    this.healStore();
    this.healNetwork();
    this.login = 'anna';
    this.node.quota = Infinity;
    for (const app of this.apps) app.startTimers();
    await sim.sleep(1000); // The answers of the last faults are still on their way.
    if (!this.apps.some((app) => app.expected === 'connected')) sim.oneOf(this.apps).keep();
    const awake = this.apps.filter((app) => app.expected === 'connected');
    // A client asks for a token by itself while something waits for the login. An idle one needs a call.
    const isIdle = (app) => !app.list && !app.hold && !app.k.pending.length;
    const wakeIdle = this.#wasLoggedOut;
    this.#wasLoggedOut = false;

    // The publishes of another open tab keep no page awake.
    const mustSend = (app) => app.k.pending.some((pending) => ledger.noteOf(pending).app === app || ledger.noteOf(pending).app.tab.isDead);
    const isDue = (note) => note.app.tab.isDead || awake.includes(note.app);
    const problem = () => {
      for (const app of awake) if (wakeIdle && isIdle(app) && app.k.state === 'paused') app.resume();
      for (const { k, tab, list, hold, held } of awake) {
        if (hold && !(hold.subject && [...this.node.held.values()].includes(held))) return `${tab.name} does not hold ${held}`;
        if (k.state !== 'live') return `${tab.name} is ${k.state}`;
        if (list && !(list.now.isLive && rowsOf(list.now) === this.#trueRows())) return `the list of ${tab.name} is not up to date`;
        const waiting = k.pending.find((pending) => isDue(ledger.noteOf(pending)));
        if (waiting) return `${waiting.mid} still waits in ${tab.name}`;
      }
      for (const note of ledger.notes.filter(isDue)) {
        if (note.isOpen) return `${note.mid} was pending and stored, but is not finished`;
        if (!note.isAnswered && !note.app.tab.isDead) return `the caller of ${note.mid} has no answer`;
      }
      const restless = this.apps.find((app) => app.mustPauseByItself && !mustSend(app) && !app.isOffline);
      return restless && `${restless.tab.name} is hidden, but does not pause`;
    };
    await sim.until(problem, () => !problem());
  }

  /** Checks that each snapshot was a state of the list at some time. */
  checkSnapshots() {
    for (const { seen } of this.#lists) for (const snapshot of seen) assert.ok(this.#states.has(rowsOf(snapshot)), `the list never was ${rowsOf(snapshot)}`);
  }

  #written(op, user) {
    this.ledger.written(op, user);
    const { after, mid, isUnstored } = this.ledger.notes[op.data.number];
    const first = this.ledger.notes.find((note) => note.mid === after);
    assert.ok(!first?.isOpen || this.node.replied.has(after) || isUnstored || first.mayRepeatReply, `${mid} has not waited for ${after}`);
  }

  #trueRows() {
    return this.node.rows({ subject: '/t/*' }).map((r) => r.data).join();
  }

  #newApp(isHidden) {
    return new App(this, this.platform === 'browser' ? ['visible', 'hidden'][Number(isHidden)] : undefined);
  }

  #kill(tab) {
    if (tab.isDead) return;
    tab.kill();
    this.#forgiveRepeats();
  }

  /** A client that cannot delete a request whose reply it has told leaves it to the next one. */
  #forgiveRepeats() {
    for (const note of this.ledger.notes) note.mayRepeatReply = true;
  }

  #strike(tab, method, key, text) {
    const fault = this.#storeFault;
    if (!fault || fault.after-- > 0 || fault.calls <= 0) return undefined;
    const { items } = this.device;
    if (fault.kind === 'full') {
      const others = [...items].reduce((size, [other, stored]) => size + (other === key ? 0 : stored.length), 0);
      return method === 'setItem' && others + text.length > fault.bytes ? 'fail' : undefined;
    }
    fault.calls--;
    if (fault.kind === 'vanish') {
      this.sim.trace?.('the store is wiped');
      items.clear();
      for (const note of this.ledger.notes) {
        note.wasWiped = note.isUnordered = true;
        note.mayRace ||= this.hasTabs;
        note.mayBeDuplicated ||= this.hasTabs;
      }
      return undefined;
    }
    if (fault.kind !== 'die') return fault.kind;
    this.#kill(tab);
    return 'fail';
  }
}

const rowsOf = (snapshot) => [...snapshot.records.values()].map((m) => m.value).join();
