// This file gives each simulated tab a copy of the built client, whose globals are those of the tab. A new copy starts
// without optimised code, which would make a model five times slower. So the copy of a dead tab is used again.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { compileFunction } from 'node:vm';

const FUNCTIONS = ['fetch', 'queueMicrotask', 'setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'];
const PROPERTIES = ['document', 'navigator', 'performance', 'WebSocket', 'BroadcastChannel', 'addEventListener', 'removeEventListener'];

const filename = createRequire(import.meta.url).resolve('tidewire');
const source = readFileSync(filename, 'utf8');
// The client has a few sets and maps for the whole page, and the next tab must find them empty.
const collections = Array.from(source.matchAll(/^var (\w+) = .* new (?:Set|Map)\(\);$/gm), ([, name]) => name);
const evaluate = compileFunction(`${source}\nreturn [${collections}];`, ['module', 'globalThis', 'Date', 'Math', 'AbortController', 'BroadcastChannel', ...FUNCTIONS], { filename });

/** The client needs little of an `EventTarget` and an `AbortController`, and those of Node.js are slow to create. */
export class Events {
  #listeners = [];

  addEventListener(type, f) {
    this.#listeners.push({ type, f });
  }

  removeEventListener(type, f) {
    this.#listeners = this.#listeners.filter((l) => l.type !== type || l.f !== f);
  }

  dispatch(type) {
    for (const l of this.#listeners.filter((one) => one.type === type)) l.f({ type });
  }
}

class AbortController {
  signal = Object.assign(new Events(), { aborted: false });

  abort() {
    if (this.signal.aborted) return;
    this.signal.aborted = true;
    this.signal.dispatch('abort');
  }
}

const unused = [];

function newCopy() {
  const copy = { globals: { random: () => 0.5 } }; // What a copy draws while it loads must not depend on a seed.
  const window = Object.defineProperties({}, Object.fromEntries(PROPERTIES.map((name) => [name, { get: () => copy.globals[name] }])));
  const date = { now: () => copy.globals.unixMs() };
  // There is no `crypto`, so the client takes its ids from Math.random too.
  const math = Object.create(Math, { random: { value: () => copy.globals.random() } });
  function BroadcastChannel(name) {
    return copy.globals.BroadcastChannel(name);
  }
  const module = {};
  copy.collections = evaluate(module, window, date, math, AbortController, BroadcastChannel, ...FUNCTIONS.map((name) => (a, b) => copy.globals[name](a, b)));
  copy.Tidewire = module.exports.Tidewire;
  return copy;
}

/** Returns a copy of the client. `globals` has the names of both lists above, and the functions `unixMs` and `random`. */
export function loadClient(globals) {
  return Object.assign(unused.pop() ?? newCopy(), { globals });
}

/** Takes back a copy when none of its code will run again. */
export function unloadClient(copy) {
  for (const collection of copy.collections) collection.clear();
  unused.push(copy);
}
