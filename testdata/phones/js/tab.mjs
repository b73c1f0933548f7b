import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { compileFunction } from 'node:vm';

const WebSocket = createRequire(new URL('../../../clients/js/', import.meta.url))('ws');

/** A browser's tab: it has its own copy of the library, and can end without a warning while the others go on. */
export class Tab {
  isGone = false;
  #endings = [];
  #page;

  /**
   * @param {string} bundle @param {import('./store.mjs').FolderStore} store @param {import('./locks.mjs').Locks} [locks]
   * @param {boolean} [isHidden] Without it there is no page, as in React Native.
   */
  constructor(bundle, store, locks, isHidden) {
    const tab = this;
    const whileOpen = (f) => (...args) => (this.isGone ? new Promise(() => {}) : f(...args));
    this.#endings.push(() => locks?.release((request) => request.tab === this));
    this.store = {};
    for (const name of ['getItem', 'setItem', 'removeItem', 'getAllKeys']) {
      this.store[name] = whileOpen((...args) => store[name](...args).finally(whileOpen(() => {})));
    }
    this.WebSocket = class extends WebSocket {
      constructor(...args) {
        super(...args);
        tab.#endings.push(() => this.removeAllListeners().on('error', () => {}).terminate());
      }
    };
    const globals = {
      module: {},
      navigator: { locks: locks?.of(this) },
      setTimeout: (f, ...rest) => setTimeout(whileOpen(f), ...rest),
      setInterval: (f, ...rest) => setInterval(whileOpen(f), ...rest),
      BroadcastChannel: class extends BroadcastChannel {
        constructor(name) {
          super(name);
          tab.#endings.push(() => this.close());
        }

        postMessage(message) {
          if (!tab.isGone) super.postMessage(message);
        }
      },
    };
    if (isHidden !== undefined) {
      this.#page = new EventTarget();
      this.setHidden(isHidden);
      Object.assign(globals, { document: this.#page, addEventListener() {}, removeEventListener() {} });
    }
    globals.globalThis = new Proxy(globals, { get: (own, name) => own[name] ?? globalThis[name] });
    compileFunction(readFileSync(bundle, 'utf8'), Object.keys(globals), { filename: bundle })(...Object.values(globals));
    this.library = globals.module.exports;
  }

  /** @param {boolean} isHidden */
  setHidden(isHidden) {
    this.#page.visibilityState = isHidden ? 'hidden' : 'visible';
    this.#page.dispatchEvent(new Event('visibilitychange'));
  }

  crash() {
    this.isGone = true;
    for (const end of this.#endings) end();
  }
}
