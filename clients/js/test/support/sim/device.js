// This file has what the simulated tabs of one device share: the store, Web Locks, and broadcast channels.
import { Tab } from './tab.js';

export class Device {
  items = new Map();
  /**
   * Is called when a call of the store takes effect, with the tab, the method and its arguments. It may return `fail`
   * (the call throws and does nothing) or `fail_late` (it takes effect and throws).
   */
  storeFault = () => undefined;

  #tabs = 0;
  #locks = new Map(); // Each name has a queue of requests, of which the first holds the lock.
  #channels = new Set();

  constructor(network, { hasLocks = false, product } = {}) {
    this.sim = network.sim;
    this.network = network;
    this.hasLocks = hasLocks;
    this.product = product; // This is `navigator.product`.
  }

  open(visibility) {
    return new Tab(this, `tab${++this.#tabs}`, visibility);
  }

  /** Calls that run at the same time take effect in any order, and are answered in any order. */
  storeFor(tab) {
    const { sim, items } = this;
    const method = (name, effect) => (key, text) => new Promise((resolve, reject) => {
      sim.after(sim.delay('store'), () => {
        if (tab.isDead) return;
        const fault = this.storeFault(tab, name, key, text);
        sim.trace?.(tab.name, name, key, text, fault);
        const result = fault === 'fail' || effect(key, text);
        sim.after(sim.delay('store'), tab.task(() => (fault ? reject(new Error('a fault of the store')) : resolve(result))));
      });
    });
    return {
      getItem: method('getItem', (key) => items.get(key) ?? null),
      setItem: method('setItem', (key, text) => void items.set(key, text)),
      removeItem: method('removeItem', (key) => void items.delete(key)),
      getAllKeys: method('getAllKeys', () => [...items.keys()]),
    };
  }

  /** Returns the part of Web Locks that the client uses. The requests and releases of one tab keep their order. */
  locksFor(tab) {
    if (!this.hasLocks) return undefined;
    const [toManager, toTab] = [this.sim.fifo('lock'), this.sim.fifo('lock')];
    const request = (name, { ifAvailable, signal }, callback) => new Promise((resolve, reject) => {
      let isCalled = false;
      const call = (lock) => toTab(tab.task(() => {
        if (signal?.aborted) return;
        isCalled = true;
        this.sim.trace?.(tab.name, lock ? 'locks' : 'cannot lock', name);
        void Promise.resolve(callback(lock)).then(resolve, reject).then(release);
      }));
      const grant = () => call({ name });
      const release = () => {
        if (tab.onKill.delete(release)) toManager(() => this.#unlock(name, grant));
      };
      if (signal?.aborted) return reject(new Error('aborted'));
      tab.onKill.add(release);
      signal?.addEventListener('abort', () => {
        if (isCalled) return;
        release();
        reject(new Error('aborted'));
      });
      toManager(() => {
        if (!this.#locks.has(name)) {
          this.#locks.set(name, [grant]);
          grant();
        } else if (ifAvailable) call(null);
        else this.#locks.get(name).push(grant);
      });
    });
    return { request };
  }

  #unlock(name, grant) {
    const queue = this.#locks.get(name) ?? [];
    const i = queue.indexOf(grant);
    if (i < 0) return;
    queue.splice(i, 1);
    if (!queue.length) this.#locks.delete(name);
    else if (i === 0) queue[0]();
  }

  /** Returns a `BroadcastChannel`. */
  openChannel(tab, name) {
    const channels = this.#channels;
    const inOrder = this.sim.fifo('message');
    const channel = {
      name,
      onmessage: undefined,
      receive: (text) => inOrder(() => {
        if (!channels.has(channel)) return;
        this.sim.trace?.(tab.name, 'gets the message', text);
        channel.onmessage({ data: JSON.parse(text) });
      }),
      postMessage(message) {
        for (const other of channels) if (other !== channel && other.name === name) other.receive(JSON.stringify(message));
      },
      close: () => channels.delete(channel),
    };
    channels.add(channel);
    tab.onKill.add(channel.close);
    return channel;
  }
}
