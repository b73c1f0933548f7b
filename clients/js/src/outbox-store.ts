import { now } from './clock.js';
import type { UserStore } from './user-store.js';
import { newID } from './id.js';
import { CHUNK_LENGTH } from './layers.js';
import { pendingOf, type OutboxEntry } from './outbox-entry.js';
import type { ListCache } from './list-cache.js';
import type { Identity } from './user.js';

/** Sends what an outbox finds. @internal */
export interface EntrySender {
  /** Returns whether it has a publish to this subject that is later than that of this key. */
  _waitsFor(subject: string, key: string): boolean;
  /** Takes over a publish, waiting or refused, which is stored in this session. They come the oldest first. */
  _adopt(key: string, entry: OutboxEntry, session: string): void;
}

const UNREADABLE_TIMEOUT_MS = 30_000; // after this time, an entry that the store cannot give no longer holds up the others

/**
 * Stores publishes, and finds those of other pages and processes.
 *
 * A key is `TIME-NUMBER/CLIENT`, so keys sort in the order of the calls. A publish waits under `out/KEY`, and is under
 * `back/KEY` when it was refused; if there are both, that counts. While a client has publishes, it holds a Web Lock of its
 * name. Others take them over when they get that lock, or when they have a later publish to the same subject: the tab may
 * be frozen. Without Web Locks they take over all. The message id keeps Kafka from getting one twice.
 *
 * A request that is sent moves to `wait/KEY`, which earlier releases leave alone. That counts before `out/KEY`, and after
 * `back/KEY`. Only the tab with the lock takes it over, so only one tells of the reply.
 *
 * @internal
 */
export class OutboxStore {
  /** The last scan has seen all that is stored. */
  _isRead = true;

  private _id = newID();
  private _count = 0;
  private _time = 0;
  private _ownKeys = new Set<string>(); // the keys that this client sends
  private _refusedKeys = new Set<string>(); // the keys of the refused publishes that it knows
  private _requestKeys = new Set<string>(); // the keys that may be under `wait/` too
  private _pendingDeletes = new Set<string>(); // the keys of ended publishes that the store has failed to delete
  private _parsed = new Map<string, [OutboxEntry, string] | undefined>(); // by entry: another client's letter and its subject; undefined if it is broken
  private _tooLong = new WeakMap<OutboxEntry, unknown>(); // why the store cannot give a letter back
  private _failingSince: number | undefined; // since when each scan has failed to read an entry
  private _locks = new Map<string, () => void>(); // by client: releases its lock
  private _requestedLocks = new Set<string>(); // the clients whose lock was asked for
  private _closed = new AbortController();
  private _lastScan = Promise.resolve();
  private _isScanDue = false;
  private _ownLock: Promise<unknown> | undefined;

  constructor(readonly _userStore: UserStore, private _listCache: ListCache, readonly _author: Identity) {}

  /** A scan has something to mend. */
  get _needsScan(): boolean {
    return !this._isRead || this._failingSince !== undefined || !!this._pendingDeletes.size;
  }

  /** Looks for the publishes of others. Calls that come before a scan has begun share it. */
  _scan(sender: EntrySender): Promise<void> {
    if (this._isScanDue) return this._lastScan;
    this._isScanDue = true;
    return (this._lastScan = this._lastScan.then(async () => {
      this._isScanDue = false;
      try {
        if (!this._closed.signal.aborted) await this._scanOnce(sender);
        this._isRead = true;
      } catch (error) {
        if (this._isRead) this._userStore._report(error);
        this._isRead = false;
      }
    }));
  }

  /** Returns a key after all that the last scan has seen. */
  _newKey(): string {
    this._time = Math.max(this._time, Date.now());
    const key = `${String(this._time).padStart(15, '0')}-${String(++this._count).padStart(9, '0')}/${this._id}`;
    this._ownKeys.add(key);
    this._ownLock ??= this._lock(this._id, {});
    return key;
  }

  /** Stores a publish, if need be in the room of lists. Returns the session. */
  async _write(key: string, entry: OutboxEntry): Promise<string> {
    if (entry.refusal) this._refusedKeys.add(key);
    if (entry.reply) this._requestKeys.add(key);
    await this._ownLock;
    if (this._tooLong.has(entry)) throw this._tooLong.get(entry);
    const itemKey = `${entry.refusal ? 'back' : entry.until ? 'wait' : 'out'}/${key}`;
    const text = JSON.stringify(entry);
    const session = await this._listCache._withEviction(() => this._userStore._set(itemKey, text, this._author));
    try {
      if (text.length > CHUNK_LENGTH) await this._userStore._get(itemKey);
    } catch (error) {
      await this._userStore._remove(itemKey);
      this._tooLong.set(entry, error);
      throw error;
    }
    if (entry.until) await this._userStore._remove(`out/${key}`).catch(this._userStore._report);
    return session;
  }

  /** Returns a waiting publish as it is stored now. */
  async _read(key: string): Promise<OutboxEntry | undefined> {
    // In this order, a request that another tab moves meanwhile is not missed.
    const queued = await this._userStore._get(`out/${key}`);
    const text = (this._requestKeys.has(key) && (await this._userStore._get(`wait/${key}`))) || queued;
    return text ? (JSON.parse(text) as OutboxEntry) : undefined;
  }

  async _remove(key: string): Promise<void> {
    await this._userStore._remove(`out/${key}`);
    if (this._requestKeys.has(key)) await this._userStore._remove(`wait/${key}`);
  }

  /** Returns whether no other tab can have the lock of a publish. */
  _hasLock(key: string): boolean {
    return this._locks.has(clientOf(key));
  }

  /** Deletes a publish from the store of another user. */
  async _removeForeign(key: string): Promise<void> {
    await this._userStore._removeForeign(`out/${key}`);
  }

  /** Deletes a publish that has ended, now or in a later scan. */
  async _discard(key: string): Promise<void> {
    try {
      await this._userStore._tabs._withLock(key, () => this._remove(key));
    } catch (error) {
      if (!this._pendingDeletes.has(key)) this._userStore._report(error);
      this._pendingDeletes.add(key);
      return;
    }
    this._pendingDeletes.delete(key);
    this._ownKeys.delete(key);
    this._requestKeys.delete(key);
    this._releaseLock(clientOf(key));
  }

  /** Deletes a refused publish. */
  async _dismiss(key: string): Promise<void> {
    await this._remove(key);
    await this._userStore._remove(`back/${key}`);
    this._refusedKeys.delete(key);
    this._userStore._tabs._broadcast({ key });
  }

  /** Leaves the remaining publishes to others. */
  _close(): void {
    this._closed.abort();
    for (const release of this._locks.values()) release();
  }

  private async _scanOnce(sender: EntrySender): Promise<void> {
    const itemKeys = new Set(await this._userStore._keys());
    const under = (start: string): string[] => [...itemKeys].filter((itemKey) => itemKey.startsWith(start)).map((itemKey) => itemKey.slice(start.length));
    for (const itemKey of this._parsed.keys()) if (!itemKeys.has(itemKey)) this._parsed.delete(itemKey);
    for (const key of under('wait/')) this._requestKeys.add(key);
    const open = [...new Set([...under('out/'), ...under('wait/')])].sort();
    for (const key of open) {
      this._time = Math.max(this._time, parseInt(key) + 1 || 0); // the clock may have been set back
      if (itemKeys.has(`back/${key}`) && !this._ownKeys.has(key)) this._pendingDeletes.add(key);
    }
    const waiting = open.filter((key) => !this._ownKeys.has(key) && !this._pendingDeletes.has(key)).map((key) => (itemKeys.has(`wait/${key}`) ? 'wait/' : 'out/') + key);
    const refused = under('back/').filter((key) => !this._refusedKeys.has(key)).map((key) => `back/${key}`);
    await Promise.all(Array.from(this._pendingDeletes, (key) => this._discard(key)));
    await this._readItems([...waiting, ...refused]);
    if (waiting.length || refused.length) await this._adoptEntries(sender, waiting, refused);
    for (const id of [...this._locks.keys()]) this._releaseLock(id);
  }

  /** Reads the entries that no scan has read. One that is broken stays: a later release may understand it. */
  private async _readItems(itemKeys: string[]): Promise<void> {
    const results = await Promise.allSettled(itemKeys.filter((itemKey) => !this._parsed.has(itemKey)).map(async (itemKey) => {
      const text = await this._userStore._get(itemKey);
      if (text === undefined) return;
      try {
        const entry = JSON.parse(text) as OutboxEntry;
        if (entry.tried && !Array.isArray(entry.tried)) throw new TypeError('no times');
        this._parsed.set(itemKey, [entry, pendingOf(entry, true).subject]);
      } catch {
        this._parsed.set(itemKey, undefined);
        this._userStore._report(`${itemKey} is not a publish that this release can read, and stays there`);
      }
    }));
    const failed = results.find((result) => result.status === 'rejected');
    this._failingSince = failed && (this._failingSince ?? now());
    if (failed && now() - (this._failingSince as number) < UNREADABLE_TIMEOUT_MS) throw failed.reason;
  }

  /** `waiting` and `refused` are entries, the oldest first. */
  private async _adoptEntries(sender: EntrySender, waiting: string[], refused: string[]): Promise<void> {
    const session = await this._userStore._currentSession(true);
    const readable = waiting.filter((itemKey) => this._parsed.get(itemKey));
    for (const id of new Set(readable.map(keyOf).map(clientOf))) {
      if (this._locks.has(id) || this._requestedLocks.has(id) || (await this._lock(id, { ifAvailable: true }))) continue;
      this._requestedLocks.add(id);
      void this._lock(id, { signal: this._closed.signal }).then((isMine) => {
        this._requestedLocks.delete(id);
        if (isMine) void this._scan(sender);
      });
    }
    const left = new Set(await this._userStore._keys()); // the store may have vanished before this session
    // The latest first, because each that is taken needs the earlier ones of its subject.
    const subjects = new Set<string>();
    const taken = readable.reverse().filter((itemKey) => {
      const key = keyOf(itemKey);
      const [{ until }, subject] = this._parsed.get(itemKey) as [OutboxEntry, string];
      if (until) return this._hasLock(key);
      if (this._hasLock(key) || sender._waitsFor(subject, key)) subjects.add(subject);
      return subjects.has(subject);
    });
    const adopt = (itemKeys: string[], known: Set<string>): void => {
      for (const itemKey of itemKeys) {
        const key = keyOf(itemKey);
        const [entry] = this._parsed.get(itemKey) ?? [];
        if (!entry || !(left.has(itemKey) || left.has(`wait/${key}`))) continue;
        this._parsed.delete(itemKey);
        if (entry.reply) this._requestKeys.add(key);
        known.add(key);
        sender._adopt(key, entry, session);
      }
    };
    adopt(taken.reverse(), this._ownKeys);
    adopt(refused, this._refusedKeys);
  }

  /** Returns whether it got the lock of a client. */
  private _lock(id: string, options: LockOptions): Promise<boolean> {
    return new Promise((resolve) => {
      const hold = (lock: unknown): Promise<void> | undefined => {
        const isMine = !!lock && !this._closed.signal.aborted;
        resolve(isMine);
        return isMine ? new Promise((release) => this._locks.set(id, release)) : undefined;
      };
      const locks = globalThis.navigator?.locks;
      // A page may be denied locks, as in a sandboxed frame.
      void (locks ? locks.request(this._userStore._prefix + id, options, hold).catch(() => hold(true)) : hold(true));
    });
  }

  /** Releases a lock when it is not needed: a page that holds one is not kept for the back button. */
  private _releaseLock(id: string): void {
    for (const key of this._ownKeys) if (clientOf(key) === id) return;
    this._locks.get(id)?.();
    this._locks.delete(id);
    if (id !== this._id) return;
    this._ownLock = undefined;
    this._id = newID(); // a tab that has waited for the old lock may get it and then be frozen
  }
}

const keyOf = (itemKey: string): string => itemKey.slice(itemKey.indexOf('/') + 1);

/** Returns the client that has stored a publish. @internal */
export const clientOf = (key: string): string => key.slice(key.indexOf('/') + 1);
