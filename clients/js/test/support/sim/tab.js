// This file has a simulated tab or app. Tabs share only what they share in a browser.
import { Events, loadClient, unloadClient } from './client.js';

export class Tab {
  isDead = false;
  /** The tab's sockets and locks add functions here that release them when the tab ends. */
  onKill = new Set();

  #window = new Events();
  #overdue; // While the timers are stopped, this array collects those that are due.

  /** Without `visibility` there is no document, as in React Native and Node.js. */
  constructor(device, name, visibility) {
    const { sim, network } = device;
    this.sim = sim;
    this.name = name;
    this.document = visibility && Object.assign(new Events(), { visibilityState: visibility });
    this.store = device.storeFor(this);
    const cancel = (timer) => timer && (timer.isCancelled = true);
    const copy = loadClient({
      document: this.document,
      navigator: { locks: device.locksFor(this), product: device.product },
      performance: { now: () => sim.now },
      unixMs: () => sim.unixMs,
      random: () => sim.random(),
      addEventListener: (type, f) => this.#window.addEventListener(type, f),
      removeEventListener: (type, f) => this.#window.removeEventListener(type, f),
      BroadcastChannel: (channel) => device.openChannel(this, channel),
      WebSocket: network.socketsFor(this),
      fetch: (url, options) => network.fetch(this, url, options),
      queueMicrotask: (f) => void Promise.resolve().then(f).catch((error) => sim.fail(error)),
      setTimeout: (f, ms) => this.#timer(f, ms, false),
      setInterval: (f, ms) => this.#timer(f, ms, true),
      clearTimeout: cancel,
      clearInterval: cancel,
    });
    this.Tidewire = copy.Tidewire;
    const unload = () => sim.onEnd.delete(unload) && unloadClient(copy);
    sim.onEnd.add(unload);
    this.onKill.add(() => sim.after(0, unload)); // The tab may still have microtasks.
  }

  /** Returns a task that does nothing once the tab is dead. */
  task(run) {
    return () => this.isDead || run();
  }

  /** Ends the tab without a warning. None of its code runs again. */
  kill() {
    this.sim.trace?.(this.name, 'is killed');
    this.isDead = true;
    for (const release of [...this.onKill]) release();
  }

  setVisibility(state) {
    this.document.visibilityState = state;
    this.document.dispatch('visibilitychange');
  }

  /** Fires an event of the window, such as `online`. */
  dispatch(type) {
    this.#window.dispatch(type);
  }

  /** Stops the timers, as React Native does in the background on Android. Sockets and the store keep working. */
  stopTimers() {
    this.#overdue ??= [];
  }

  startTimers() {
    for (const fire of this.#overdue ?? []) this.sim.after(0, fire);
    this.#overdue = undefined;
  }

  #timer(f, ms, repeats) {
    const wait = Math.max(1, Math.ceil(ms) || 0);
    const fire = () => {
      if (this.isDead || timer.isCancelled) return;
      if (this.#overdue) return void this.#overdue.push(fire);
      if (repeats) this.sim.after(wait, fire);
      f();
    };
    const timer = { isCancelled: false };
    this.sim.after(wait, fire);
    return timer;
  }
}
