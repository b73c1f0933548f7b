// This file has one tab of the outbox model. It tells the ledger what its client says, and knows from its own calls
// whether the client must be connected or paused.
import assert from 'node:assert/strict';
import { watch } from '../table.js';

export const HIDDEN_MS = 10_000;
const PAUSE_MS = 6000; // A pause sends for five seconds at most, and begins 700 ms after the last handle is released.

export class App {
  handles = [];
  /** This is `connected` or `paused` where the rules of the lifecycle say so, and otherwise undefined. */
  expected;
  /** The last answer of the token function was a token. */
  hasToken = false;
  hasHungCall = false;

  #world;
  #wakeUps = 0;
  #shown = new Set(); // These notes were in `pending` at its last change.
  #isClosing = false;
  #isResumedWhileHidden = false;

  constructor(world, visibility) {
    const { device, node, ledger } = world;
    this.#world = world;
    this.tab = device.open(visibility);
    this.log('opens', visibility);
    const token = () => world.token(this);
    this.k = new this.tab.Tidewire({ nodes: [node.url], token, store: this.tab.store, storeKey: 'anna', replies: '/replies/anna', hiddenMs: HIDDEN_MS });
    this.expected = this.isHidden ? undefined : 'connected';
    this.k.on('pending', () => this.#pendingChanged());
    this.k.on('refused', () => {
      for (const refused of this.k.refused) {
        ledger.failed(refused.error);
        ledger.noteOf(refused).isKept ||= refused.isStored;
      }
    });
    this.k.on('reply', ({ request, reply, error }) => (reply ? ledger.replied(ledger.noteOf(request), reply) : ledger.failed(error)));
    this.k.on('error', (error) => {
      this.log('reports', error.code, error.message);
      if (!error.mid) return;
      if (error.code === 'storage') world.unstored(ledger.noteOf(error));
      else ledger.failed(error);
    });
  }

  get isHidden() {
    return this.tab.document?.visibilityState === 'hidden';
  }

  /** The page is hidden, and nothing else keeps it connected. */
  get mustPauseByItself() {
    return this.isHidden && !this.handles.length && !this.#isResumedWhileHidden;
  }

  get isOffline() {
    return this.k.state === 'paused' && !this.#world.node.network.openIn(this.tab).length;
  }

  log(...words) {
    this.#world.sim.trace?.(this.tab.name, ...words);
  }

  openList() {
    this.list ??= watch(this.k.list('/t/*'));
  }

  /** Holds the tab's key with a new value, or lets it go. */
  changeHold(value) {
    this.log('holds', value);
    this.hold?.close();
    this.held = value;
    this.hold = value ? this.k.hold(`/presence/${this.tab.name}`, value) : undefined;
  }

  publish(options) {
    const { ledger } = this.#world;
    const note = ledger.add(this, options);
    const { mid, subject, value, expiresMs, replyMs, after } = note;
    this.log('publishes', mid, JSON.stringify(options));
    const answered = note.isRequest
      ? this.k.request(subject, value, { mid, expiresMs, replyMs, after }).then((reply) => () => ledger.replied(note, reply))
      : this.k.publish(subject, value, { mid, expiresMs }).then(() => () => ledger.acked(note));
    this.#when(answered.catch((error) => () => {
      this.log('is told', mid, error.code, error.message);
      ledger.failed(error);
    }), (record) => {
      note.isAnswered = true;
      record();
    });
    return note;
  }

  withdraw(note) {
    this.log('withdraws', note.mid);
    note.removals++;
    this.#when(this.k.withdraw(note.mid), (isWithdrawn) => {
      this.log('has withdrawn', note.mid, isWithdrawn);
      if (isWithdrawn) this.#world.ledger.withdrawn(note);
      note.removals--;
    });
  }

  dismiss(note) {
    this.log('dismisses', note.mid);
    note.removals++;
    this.#when(this.k.dismiss(note.mid).then(() => true, () => false), (isDismissed) => (note.isDismissed ||= isDismissed));
  }

  keep() {
    this.log('takes a handle');
    this.#wakeUp('connected');
    this.handles.push(this.k.keepConnected());
  }

  release() {
    this.log('releases a handle');
    const handle = this.handles.shift();
    const pauses = !this.handles.length && !this.tab.document;
    if (!this.handles.length && this.isHidden) this.expected = undefined;
    return this.#awaitPause(handle.release(), pauses);
  }

  pause() {
    this.log('pauses');
    return this.#awaitPause(this.k.pause(), !this.handles.length);
  }

  resume() {
    this.log('resumes');
    this.#isResumedWhileHidden = this.isHidden;
    this.#wakeUp(this.isHidden && !this.handles.length ? undefined : 'connected');
    this.k.resume();
  }

  hide() {
    this.log('is hidden');
    if (this.expected === 'connected' && !this.handles.length) this.expected = undefined;
    this.tab.setVisibility('hidden');
  }

  show() {
    this.log('is shown');
    this.#isResumedWhileHidden = false;
    this.#wakeUp('connected');
    this.tab.setVisibility('visible');
  }

  /** The event `online` ends the pause of a visible page. The call `networkChanged` ends none. */
  networkChanged(isEvent) {
    this.log('has a new network', isEvent);
    if (!isEvent) return this.k.networkChanged();
    if (!this.isHidden) this.#wakeUp('connected');
    this.tab.dispatch('online');
  }

  stopTimers() {
    this.log('stops its timers');
    this.tab.stopTimers();
  }

  startTimers() {
    this.tab.startTimers();
  }

  /** Stops checking the client, because it is being closed or is another user's. */
  abandon() {
    this.#isClosing = true;
    this.expected = undefined;
  }

  checkPaused() {
    if (this.expected === 'paused' && !this.tab.isDead) assert.ok(this.isOffline, `${this.tab.name} should be paused, but is ${this.k.state} or has a connection`);
  }

  #wakeUp(expected) {
    this.#wakeUps++;
    this.expected = expected;
  }

  #awaitPause(ended, pauses) {
    const { sim } = this.#world;
    const wakeUps = this.#wakeUps;
    if (pauses && this.expected === 'connected') this.expected = undefined;
    // An app without timers is checked by the step that has stopped them.
    const timeout = sim.after(PAUSE_MS, () => assert.ok(this.tab.isDead || this.#world.mayStopTimers, `a pause of ${this.tab.name} does not end`));
    this.#when(ended, () => {
      timeout.run = undefined;
      this.log('has awaited a pause');
      if (pauses && wakeUps === this.#wakeUps && !this.#isClosing) this.expected = 'paused';
      this.checkPaused();
    });
    return Promise.race([ended, new Promise((resolve) => this.tab.onKill.add(resolve))]);
  }

  #pendingChanged() {
    const { ledger, sim } = this.#world;
    const before = this.#shown;
    this.#shown = new Set();
    for (const pending of this.k.pending) {
      const note = ledger.noteOf(pending);
      this.#shown.add(note);
      if (pending.isStored && !note.isUnstored) note.isOwed = true;
    }
    for (const note of before) {
      if (this.#shown.has(note)) continue;
      // The tab that has ended the note may tell its application a moment later.
      sim.after(1000, () => {
        const hasVanished = note.isOpen && !note.isWritten && !this.#shown.has(note) && !this.#isClosing && !this.tab.isDead;
        assert.ok(!hasVanished || this.isHidden, `${note.mid} waits, but has vanished from ${this.tab.name}`);
      });
    }
  }

  #when(promise, f) {
    promise.then(f).catch((error) => this.#world.sim.fail(error));
  }
}
