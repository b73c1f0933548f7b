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

// Safari may never answer the first request to open a database, but it answers the next one.
const OPEN_TIMEOUT_MS = 3000;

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
      // Opening a deleted database without an upgrade, as developer tools do, leaves it without object stores. Deleting
      // it lets the next attempt create it properly.
      if (!db.objectStoreNames.length) indexedDB.deleteDatabase(database);
      db.onclose = db.onversionchange = () => { // An open connection would block another tab that deletes the database.
        db.close();
        opened = undefined;
      };
      resolve(db);
    };
  });
  const run = async <T>(mode: IDBTransactionMode, f: (items: IDBObjectStore) => IDBRequest, key = ''): Promise<T> => {
    const used = (opened ??= open());
    try {
      // Publishes and sessions are flushed to disk, because they cannot be downloaded again after a power loss. Lists
      // can.
      const durability = /^tidewire\/[^/]*\/(out|back|session)\//.test(key) ? 'strict' : 'default';
      const transaction = (await used).transaction('items', mode, { durability });
      const request = f(transaction.objectStore('items'));
      transaction.commit?.(); // The page may be closing, so we do not wait for the automatic commit.
      return await new Promise((resolve, reject) => {
        transaction.oncomplete = () => resolve(request.result);
        transaction.onabort = () => reject(transaction.error ?? new Error('the transaction was aborted'));
      });
    } catch (error) {
      // Safari can lose its connection to a database, so the next call reopens it.
      void used.then((db) => db.close(), () => {});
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
