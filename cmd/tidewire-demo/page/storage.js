// What a window keeps over a reload. Each window is a device of its own, so all of it is in sessionStorage.
import { $ } from './dom.js';

const PREFIX = 'tidewire-demo ';
const KEEP_MS = 10 * 60000; // older positions are not worth resuming
const RELOAD_MS = 2000; // After a reload, the page before may hold its lock for a moment.

export function load(key) {
  try {
    return JSON.parse(sessionStorage.getItem(PREFIX + key));
  } catch {
    return null; // Storage is forbidden or has something else: the page starts without it.
  }
}

export function save(key, value) {
  try {
    sessionStorage.setItem(PREFIX + key, JSON.stringify(value));
  } catch {
    // Storage is forbidden or full, so a reload starts from the value before.
  }
}

/**
 * keepField restores a field, a menu or a switch after a reload, and returns a function that saves it.
 * @type {(id: string, initial?: string) => () => void}
 */
export function keepField(id, initial = '') {
  const field = $(id), property = field.type === 'checkbox' ? 'checked' : 'value';
  const isTyped = field.type === 'text' && field.value !== ''; // The page may have waited for its device meanwhile.
  if (!isTyped) field[property] = load(id) ?? (field[property] || initial);
  const saveField = () => save(id, field[property]);
  field.addEventListener('input', saveField);
  saveField();
  return saveField;
}

// lock resolves to whether the page has got a Web Lock, which it then holds until its end.
function lock(name, options) {
  return new Promise((resolve) => {
    navigator.locks.request(PREFIX + name, options, (held) => {
      resolve(Boolean(held));
      return held && new Promise(() => {});
    }).catch(() => resolve(!options.signal?.aborted)); // A browser that forbids storage has no locks, and no store.
  });
}

async function freeDevice(before) {
  if (!navigator.locks) return before ?? `demo ${Math.random()}`; // Web Locks need HTTPS or localhost.
  // A duplicated tab has a copy of sessionStorage, so only the lock tells whether the name is still this window's.
  if (before && await lock(before, { signal: AbortSignal.timeout(RELOAD_MS) })) return before;
  for (let n = 1; ; n++) if (await lock(`demo ${n}`, { ifAvailable: true })) return `demo ${n}`;
}

/**
 * claimDevice returns a storeKey that no other open window has, because clients with one key send each other's
 * messages. A new window takes over the key of a closed one, and so sends what that has left.
 */
export async function claimDevice() {
  const device = await freeDevice(load('device'));
  save('device', device);
  return device;
}

// A PageStorage stores one subscription's vector together with what the page shows, both up to the same record. So
// after a reload the page shows the same and continues after that record.
export class PageStorage {
  // run identifies the demo's process, whose positions mean nothing to the next. state() returns what to store, as a
  // value for JSON.
  constructor(key, run, state) {
    Object.assign(this, { key, run, state, items: {} });
    const saved = load(key);
    if (saved?.run === run && Date.now() - saved.at < KEEP_MS) [this.items, this.before] = [saved.items, saved.state];
  }

  getItem(name) {
    return this.items[name];
  }

  setItem(name, text) {
    this.items[name] = text;
    if (name.endsWith('%cursor')) return; // The vector follows at once, and both must be stored or neither.
    save(this.key, { run: this.run, at: Date.now(), items: this.items, state: this.state() });
  }
}
