import { mayBeFull, type UserStore } from './user-store.js';
import { Layers, type StoredList } from './layers.js';
import type { ListOptions } from './list.js';
import { covers } from './subject.js';

const MAX_LISTS = 500; // a search field makes one for each letter, and making room reads the entries of all
const MAX_CLOSED_IN_MEMORY = 4; // lists that are not open, and whose layers stay in memory for those that borrow from them
const MAX_LAUNCHES = 8; // so a list that the app no longer opens loses its lead within a week
const DAY_MS = 86_400_000;

/** The entry `used/KEY`: these fields in this order, with spaces between them. Format 1 has the first two. */
interface ListUsage {
  _time: number;
  _size: number;
  _launches: number; // how many clients have used the list
  _unconfirmed: number; // 1: its rows were shown, and may have ended the screen
  _asOf: number;
  _ids: string; // of its layers
}

/** What this client has of a stored list. */
interface Slot {
  _layers: Layers;
  _reservedSize: number; // its size when room was last made for it
  _unsaved?: StoredList; // waits to be saved
}

/** Returns the key of a list. @internal */
export const keyOf = (subject: string, options: ListOptions): string => JSON.stringify([subject, options]);

function queryOf(key: string): [string, ListOptions] {
  try {
    const [subject, options] = JSON.parse(key) as [string, ListOptions];
    return [subject, options];
  } catch {
    return ['', {}];
  }
}

/** Returns the key of the list to which an entry of the store belongs. */
const listOf = (itemKey: string): string | undefined => /^(?:list|used|more\/[^/]*)\/(.*)/s.exec(itemKey)?.[1];

const listsOf = (itemKeys: string[]): string[] => [...new Set(itemKeys.flatMap((itemKey) => listOf(itemKey) ?? []))];

/** The stored lists, and which of them go when room is short. A list works without its copy, so failures are only reported. @internal */
export class ListCache {
  /** The keys of the lists that have listeners. */
  readonly _open = new Set<string>();

  private _slots = new Map<string, Slot>(); // the last one that was used is last
  private _launchCounted = new Set<string>(); // the lists in whose `_starts` this client is
  private _queues = new Map<string, Promise<unknown>>(); // by key: the last job that has not ended
  private _deleting: Promise<unknown> = Promise.resolve();

  constructor(private _userStore: UserStore, private _maxBytes: number) {}

  /** Returns a stored list and whether it was suspect. From now on it is, until `_acquit` is called. */
  _load(key: string): Promise<[StoredList, boolean] | undefined> {
    return this._enqueue(key, async (slot, usage) => {
      const list = slot._layers._storedList;
      if (!list) return undefined;
      await this._writeUsage(key, { ...this._touched(key, usage), _unconfirmed: 1 }).catch(this._userStore._report);
      return [list, !!usage._unconfirmed];
    });
  }

  _confirm(key: string): void {
    void this._enqueue(key, async (_, usage) => usage._unconfirmed && this._writeUsage(key, { ...usage, _unconfirmed: 0 }));
  }

  _save(key: string, list: StoredList): void {
    if (this._userStore._isLocked) return; // the owner may be back before this save has its turn
    const slot = this._slot(key);
    const isQueued = slot._unsaved;
    slot._unsaved = list;
    if (isQueued) return;
    let taken: StoredList | undefined;
    void this._enqueue(key, (_, usage, itemKeys) => {
      taken = slot._unsaved ?? list;
      slot._unsaved = undefined;
      return this._write(key, slot, taken, this._touched(key, usage), itemKeys);
    }).then(() => {
      if (!taken) slot._unsaved = undefined;
    });
  }

  /** Returns the rows of a list from the newest stored one that has them, if that is newer than `asOf`. */
  async _findFallback(key: string, asOf: number): Promise<StoredList | undefined> {
    const [subject, { filter, order }] = queryOf(key);
    const mayHaveRows = (other: string): boolean => covers(queryOf(other)[0], subject) && queryOf(other)[1].filter === filter;
    await this._idle(); // at a break, open lists save their latest changes
    const candidates = await this._userStore._keys().then((itemKeys) => this._readUsages(listsOf(itemKeys).filter(mayHaveRows))).catch(this._userStore._report);
    for (const [other] of (candidates ?? []).sort(([, a], [, b]) => b._asOf - a._asOf)) {
      const list = await this._enqueue(other, (slot) => Promise.resolve(slot._layers._storedList));
      if (!list || list._head.asOf <= asOf) continue;
      const all = new Map([...list._all].filter(([one]) => covers(subject, one)));
      if (!list._head.next || all.has(subject)) return { _head: { ...list._head, next: undefined }, _all: all };
      if (all.size && queryOf(other)[1].order === order) return { _head: list._head, _all: all };
    }
    return undefined;
  }

  /** Deletes the lists that `isMeant` picks. Rejects if the store fails. */
  _delete(matches: (subject: string, key: string) => boolean): Promise<void> {
    const deleted = this._idle().then(async () => {
      const itemKeys = await this._userStore._keys();
      await Promise.all(listsOf(itemKeys).filter((key) => matches(queryOf(key)[0], key)).map((key) => this._remove(key, itemKeys)));
    });
    this._deleting = deleted.catch(this._userStore._report);
    return deleted;
  }

  /** Repeats a write that fails, and each time gives up a list for it that is worth less than `worth`. */
  async _withEviction<T>(write: () => Promise<T>, key = '', score = Infinity): Promise<T> {
    let victims: string[] | undefined;
    let itemKeys: string[] = [];
    for (;;) {
      try {
        return await write();
      } catch (error) {
        if (!mayBeFull(error)) throw error;
        if (!victims) {
          itemKeys = await this._userStore._keys();
          victims = (await this._otherLists(key, itemKeys)).filter((other) => other._evictionScore < score).map((other) => other._key);
        }
        const victim = victims.pop();
        if (victim === undefined) throw error;
        await this._remove(victim, itemKeys);
      }
    }
  }

  /** Resolves when all jobs so far have ended. */
  async _idle(): Promise<void> {
    await Promise.all([this._deleting, ...this._queues.values()]);
  }

  private async _write(key: string, slot: Slot, list: StoredList, usage: ListUsage, itemKeys: string[]): Promise<void> {
    const plan = slot._layers._plan(list);
    const score = this._evictionScore(key, usage);
    if (plan._size > Math.min(1.1 * slot._reservedSize, this._maxBytes) || !usage._size) {
      if (!(await this._evictToFit(key, score, plan._size, itemKeys))) return this._remove(key, itemKeys);
      slot._reservedSize = plan._size;
    }
    const next = { ...usage, _size: plan._size, _unconfirmed: 0, _asOf: list._head.asOf, _ids: plan._ids };
    await this._withEviction(() => this._writeUsage(key, next), key, score);
    try {
      for (const [itemKey, text] of plan._writes) await this._withEviction(() => this._userStore._set(itemKey, text), key, score);
    } catch (error) {
      // Pieces take room beside the layers that they replace. Without both, the next save may succeed.
      if (plan._writes.length > 1) await this._remove(key, await this._userStore._keys());
      throw error;
    }
    plan._done();
    await this._remove(key, itemKeys.filter((itemKey) => itemKey.startsWith('more/') && !plan._keys.includes(itemKey)));
  }

  /** Deletes lists that are worth less, until this one fits. Returns false if it does not. */
  private async _evictToFit(key: string, score: number, size: number, itemKeys: string[]): Promise<boolean> {
    if (size > this._maxBytes) return false;
    let count = 1;
    for (const other of await this._otherLists(key, itemKeys)) {
      if (size + other._size <= this._maxBytes && count < MAX_LISTS) {
        size += other._size;
        count++;
      } else if (other._evictionScore > score) return false;
      else await this._remove(other._key, itemKeys);
    }
    return true;
  }

  /** Returns all lists but one, the most valuable first. */
  private async _otherLists(except: string, itemKeys: string[]): Promise<{ _key: string; _evictionScore: number; _size: number }[]> {
    const usages = await this._readUsages(listsOf(itemKeys).filter((key) => key !== except));
    return usages
      .map(([key, usage]) => ({ _key: key, _evictionScore: this._evictionScore(key, usage) + DAY_MS * Number(this._open.has(key)), _size: usage._size }))
      .sort((a, b) => b._evictionScore - a._evictionScore);
  }

  /** A search has a filter and is seldom made again, so what the app opens at each start gets a lead over it. */
  private _evictionScore(key: string, usage: ListUsage): number {
    const time = Math.min(usage._time, Date.now()); // the clock may have been set back
    return time + DAY_MS * (usage._launches + Number(!queryOf(key)[1].filter));
  }

  private _readUsages(keys: string[]): Promise<[string, ListUsage][]> {
    return Promise.all(keys.map(async (key): Promise<[string, ListUsage]> => [key, await this._readUsage(key)]));
  }

  private async _readUsage(key: string): Promise<ListUsage> {
    const fields = (await this._userStore._get(`used/${key}`))?.split(' ') ?? [];
    const [time = 0, size = 0, launches = time ? 1 : 0, unconfirmed = 0, asOf = time] = fields.map((field) => Number(field) || 0);
    return { _time: time, _size: size, _launches: launches, _unconfirmed: unconfirmed, _asOf: asOf, _ids: fields[5] ?? '' };
  }

  /** Returns the entry of a list that is used now. */
  private _touched(key: string, usage: ListUsage): ListUsage {
    const launches = usage._launches + Number(!this._launchCounted.has(key)) || 1;
    if (this._launchCounted.size > 10 * MAX_LISTS) this._launchCounted.clear();
    this._launchCounted.add(key);
    return { ...usage, _time: Date.now(), _launches: Math.min(launches, MAX_LAUNCHES) };
  }

  private _writeUsage(key: string, usage: ListUsage): Promise<unknown> {
    return this._userStore._set(`used/${key}`, [usage._time, usage._size, usage._launches, usage._unconfirmed, usage._asOf, usage._ids].join(' '));
  }

  private async _remove(key: string, itemKeys: string[]): Promise<void> {
    await Promise.all(itemKeys.filter((itemKey) => listOf(itemKey) === key).map((itemKey) => this._userStore._remove(itemKey)));
  }

  private _slot(key: string): Slot {
    const slot = this._slots.get(key) ?? { _layers: new Layers(this._userStore, key), _reservedSize: 0 };
    this._slots.delete(key);
    const unused = [...this._slots.keys()].filter((other) => !this._open.has(other) && !this._queues.has(other));
    for (const other of unused.slice(0, -MAX_CLOSED_IN_MEMORY)) this._slots.delete(other);
    this._slots.set(key, slot);
    return slot;
  }

  /** Runs a job after the earlier ones of its list, and with the layers as they are in the store now. */
  private _enqueue<T>(key: string, job: (slot: Slot, usage: ListUsage, itemKeys: string[]) => Promise<T>): Promise<T | undefined> {
    const slot = this._slot(key);
    const run = async (): Promise<T> => {
      const [usage, itemKeys] = await Promise.all([this._readUsage(key), this._userStore._keys()]);
      await slot._layers._read(usage._ids, new Set(itemKeys));
      return job(slot, usage, itemKeys);
    };
    const before = Promise.all([this._deleting, this._queues.get(key)]);
    const queued = before.then(() => this._userStore._tabs._withLock(key, run)).catch(this._userStore._report).finally(() => {
      if (this._queues.get(key) === queued) this._queues.delete(key);
    });
    this._queues.set(key, queued);
    return queued;
  }
}
