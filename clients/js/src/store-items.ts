import type { Store } from './store.js';
import type { StoreWatchdog } from './store-watchdog.js';

/** Gives access to the items of a `Store` that have one key prefix. Its keys lack that prefix. @internal */
export class Items {
  constructor(private _store: Store, readonly _prefix: string, private _watchdog: StoreWatchdog) {}

  _under(prefix: string): Items {
    return new Items(this._store, prefix, this._watchdog);
  }

  _read(key: string): Promise<string | null | undefined> {
    return this._watchdog._call(() => this._store.getItem(this._prefix + key), true);
  }

  _write(key: string, text: string): Promise<unknown> {
    return this._watchdog._call(() => this._store.setItem(this._prefix + key, text));
  }

  _delete(key: string): Promise<unknown> {
    return this._watchdog._call(() => this._store.removeItem(this._prefix + key));
  }

  /** Returns the keys that begin with `start`, sorted. */
  async _list(start = ''): Promise<string[]> {
    const all = await this._watchdog._call(() => this._store.getAllKeys(), true);
    return all.filter((key) => key.startsWith(this._prefix + start)).map((key) => key.slice(this._prefix.length)).sort();
  }
}
