import { unref } from './clock.js';

/**
 * Keeps lists and waiting publishes on the device: {@link indexedDBStore}, React Native's `AsyncStorage`, or any object
 * with these methods, which may return promises. `setItem` must replace a text as a whole or not at all.
 *
 * @example
 * const k = new Tidewire({ nodes, token, store: AsyncStorage, storeKey: user.id });
 */
export interface Store {
  getItem(key: string): string | null | undefined | Promise<string | null | undefined>;
  setItem(key: string, value: string): unknown;
  removeItem(key: string): unknown;
  getAllKeys(): readonly string[] | Promise<readonly string[]>;
}

const OPEN_TIMEOUT_MS = 3000; // Safari may never answer the first request to open a database, but answers the next

/**
 * Returns a store in the browser's IndexedDB. It opens its database when it is first used. Tabs may share it.
 *
 * @example
 * const k = new Tidewire({ nodes, token, store: indexedDBStore(), storeKey: user.id });
 */
export function indexedDBStore(database = 'tidewire'): Store {
  let opened: Promise<IDBDatabase> | undefined;
  const open = (timeoutMs = OPEN_TIMEOUT_MS): Promise<IDBDatabase> => new Promise((resolve, reject) => {
    const request = indexedDB.open(database, 1);
    let isLate = false;
    const timer = unref(setTimeout(() => {
      isLate = true;
      resolve(open(Math.min(2 * timeoutMs, 2 ** 30)));
    }, timeoutMs));
    request.onupgradeneeded = () => request.result.createObjectStore('items');
    request.onerror = () => {
      clearTimeout(timer);
      reject(request.error ?? new Error('cannot open the database'));
    };
    request.onsuccess = () => {
      clearTimeout(timer);
      const db = request.result;
      if (isLate) return db.close();
      // Whoever opens a deleted database without an upgrade, as developer tools do, leaves an empty one.
      if (!db.objectStoreNames.length) indexedDB.deleteDatabase(database);
      db.onclose = db.onversionchange = () => { // so that it does not keep another tab from deleting the database
        db.close();
        opened = undefined;
      };
      resolve(db);
    };
  });
  const run = async <T>(mode: IDBTransactionMode, f: (items: IDBObjectStore) => IDBRequest, key = ''): Promise<T> => {
    const used = (opened ??= open());
    try {
      // A list can be loaded again after a loss of power, but what the user has typed cannot.
      const durability = /^tidewire\/[^/]*\/(out|back|session)\//.test(key) ? 'strict' : 'default';
      const transaction = (await used).transaction('items', mode, { durability });
      const request = f(transaction.objectStore('items'));
      transaction.commit?.(); // without waiting for another task: the page may be closing
      return await new Promise((resolve, reject) => {
        transaction.oncomplete = () => resolve(request.result);
        transaction.onabort = () => reject(transaction.error ?? new Error('the transaction was aborted'));
      });
    } catch (error) {
      void used.then((db) => db.close(), () => {}); // Safari loses connections to databases
      if (opened === used) opened = undefined;
      throw error;
    }
  };
  return {
    getItem: (key) => run('readonly', (items) => items.get(key)),
    setItem: (key, value) => run('readwrite', (items) => items.put(value, key), key),
    removeItem: (key) => run('readwrite', (items) => items.delete(key), key),
    getAllKeys: () => run('readonly', (items) => items.getAllKeys()),
  };
}
