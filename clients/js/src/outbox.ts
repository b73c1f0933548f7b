import { now } from './clock.js';
import type { Drawer } from './drawer.js';
import { newID } from './id.js';
import { PIECE } from './layers.js';
import { pendingOf, type Letter } from './letter.js';
import type { Shelf } from './shelf.js';
import type { Identity } from './user.js';

/** Sends what an outbox finds. @internal */
export interface Postman {
  /** Returns whether it has a publish to this subject that is later than that of this key. */
  _waitsFor(subject: string, key: string): boolean;
  /** Takes over a publish, waiting or refused, which is stored in this session. They come the oldest first. */
  _adopt(key: string, letter: Letter, session: string): void;
}

const UNREAD_MS = 30_000; // after this time, an entry that the store cannot give no longer holds up the others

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
export class Outbox {
  /** The last scan has seen all that is stored. */
  _isRead = true;

  private _id = newID();
  private _count = 0;
  private _time = 0;
  private _own = new Set<string>(); // the keys that this client sends
  private _back = new Set<string>(); // the keys of the refused publishes that it knows
  private _requests = new Set<string>(); // the keys that may be under `wait/` too
  private _litter = new Set<string>(); // the keys of ended publishes that the store has failed to delete
  private _seen = new Map<string, [Letter, string] | undefined>(); // by entry: another client's letter and its subject; undefined if it is broken
  private _tooLong = new WeakMap<Letter, unknown>(); // why the store cannot give a letter back
  private _unreadSince: number | undefined; // since when each scan has failed to read an entry
  private _locks = new Map<string, () => void>(); // by client: releases its lock
  private _awaited = new Set<string>(); // the clients whose lock was asked for
  private _closed = new AbortController();
  private _scanned = Promise.resolve();
  private _isScanDue = false;
  private _locked: Promise<unknown> | undefined;

  constructor(readonly _drawer: Drawer, private _shelf: Shelf, readonly _author: Identity) {}

  /** A scan has something to mend. */
  get _isUntidy(): boolean {
    return !this._isRead || this._unreadSince !== undefined || !!this._litter.size;
  }

  /** Looks for the publishes of others. Calls that come before a scan has begun share it. */
  _scan(postman: Postman): Promise<void> {
    if (this._isScanDue) return this._scanned;
    this._isScanDue = true;
    return (this._scanned = this._scanned.then(async () => {
      this._isScanDue = false;
      try {
        if (!this._closed.signal.aborted) await this._look(postman);
        this._isRead = true;
      } catch (error) {
        if (this._isRead) this._drawer._report(error);
        this._isRead = false;
      }
    }));
  }

  /** Returns a key after all that the last scan has seen. */
  _newKey(): string {
    this._time = Math.max(this._time, Date.now());
    const key = `${String(this._time).padStart(15, '0')}-${String(++this._count).padStart(9, '0')}/${this._id}`;
    this._own.add(key);
    this._locked ??= this._lock(this._id, {});
    return key;
  }

  /** Stores a publish, if need be in the room of lists. Returns the session. */
  async _write(key: string, letter: Letter): Promise<string> {
    if (letter.refusal) this._back.add(key);
    if (letter.reply) this._requests.add(key);
    await this._locked;
    if (this._tooLong.has(letter)) throw this._tooLong.get(letter);
    const entry = `${letter.refusal ? 'back' : letter.until ? 'wait' : 'out'}/${key}`;
    const text = JSON.stringify(letter);
    const session = await this._shelf._insist(() => this._drawer._set(entry, text, this._author));
    try {
      if (text.length > PIECE) await this._drawer._get(entry);
    } catch (error) {
      await this._drawer._remove(entry);
      this._tooLong.set(letter, error);
      throw error;
    }
    if (letter.until) await this._drawer._remove(`out/${key}`).catch(this._drawer._report);
    return session;
  }

  /** Returns a waiting publish as it is stored now. */
  async _read(key: string): Promise<Letter | undefined> {
    // In this order, a request that another tab moves meanwhile is not missed.
    const queued = await this._drawer._get(`out/${key}`);
    const text = (this._requests.has(key) && (await this._drawer._get(`wait/${key}`))) || queued;
    return text ? (JSON.parse(text) as Letter) : undefined;
  }

  async _remove(key: string): Promise<void> {
    await this._drawer._remove(`out/${key}`);
    if (this._requests.has(key)) await this._drawer._remove(`wait/${key}`);
  }

  /** Returns whether no other tab can have the lock of a publish. */
  _hasLock(key: string): boolean {
    return this._locks.has(clientOf(key));
  }

  /** Deletes a publish from the store of another user. */
  async _retract(key: string): Promise<void> {
    await this._drawer._retract(`out/${key}`);
  }

  /** Deletes a publish that has ended, now or in a later scan. */
  async _discard(key: string): Promise<void> {
    try {
      await this._drawer._tabs._alone(key, () => this._remove(key));
    } catch (error) {
      if (!this._litter.has(key)) this._drawer._report(error);
      this._litter.add(key);
      return;
    }
    this._litter.delete(key);
    this._own.delete(key);
    this._requests.delete(key);
    this._release(clientOf(key));
  }

  /** Deletes a refused publish. */
  async _dismiss(key: string): Promise<void> {
    await this._remove(key);
    await this._drawer._remove(`back/${key}`);
    this._back.delete(key);
    this._drawer._tabs._tell({ key });
  }

  /** Leaves the remaining publishes to others. */
  _close(): void {
    this._closed.abort();
    for (const release of this._locks.values()) release();
  }

  private async _look(postman: Postman): Promise<void> {
    const entries = new Set(await this._drawer._keys());
    const under = (start: string): string[] => [...entries].filter((entry) => entry.startsWith(start)).map((entry) => entry.slice(start.length));
    for (const entry of this._seen.keys()) if (!entries.has(entry)) this._seen.delete(entry);
    for (const key of under('wait/')) this._requests.add(key);
    const open = [...new Set([...under('out/'), ...under('wait/')])].sort();
    for (const key of open) {
      this._time = Math.max(this._time, parseInt(key) + 1 || 0); // the clock may have been set back
      if (entries.has(`back/${key}`) && !this._own.has(key)) this._litter.add(key);
    }
    const waiting = open.filter((key) => !this._own.has(key) && !this._litter.has(key)).map((key) => (entries.has(`wait/${key}`) ? 'wait/' : 'out/') + key);
    const refused = under('back/').filter((key) => !this._back.has(key)).map((key) => `back/${key}`);
    await Promise.all(Array.from(this._litter, (key) => this._discard(key)));
    await this._see([...waiting, ...refused]);
    if (waiting.length || refused.length) await this._take(postman, waiting, refused);
    for (const id of [...this._locks.keys()]) this._release(id);
  }

  /** Reads the entries that no scan has read. One that is broken stays: a later release may understand it. */
  private async _see(entries: string[]): Promise<void> {
    const results = await Promise.allSettled(entries.filter((entry) => !this._seen.has(entry)).map(async (entry) => {
      const text = await this._drawer._get(entry);
      if (text === undefined) return;
      try {
        const letter = JSON.parse(text) as Letter;
        if (letter.tried && !Array.isArray(letter.tried)) throw new TypeError('no times');
        this._seen.set(entry, [letter, pendingOf(letter, true).subject]);
      } catch {
        this._seen.set(entry, undefined);
        this._drawer._report(`${entry} is not a publish that this release can read, and stays there`);
      }
    }));
    const failed = results.find((result) => result.status === 'rejected');
    this._unreadSince = failed && (this._unreadSince ?? now());
    if (failed && now() - (this._unreadSince as number) < UNREAD_MS) throw failed.reason;
  }

  /** `waiting` and `refused` are entries, the oldest first. */
  private async _take(postman: Postman, waiting: string[], refused: string[]): Promise<void> {
    const session = await this._drawer._current(true);
    const readable = waiting.filter((entry) => this._seen.get(entry));
    for (const id of new Set(readable.map(keyOf).map(clientOf))) {
      if (this._locks.has(id) || this._awaited.has(id) || (await this._lock(id, { ifAvailable: true }))) continue;
      this._awaited.add(id);
      void this._lock(id, { signal: this._closed.signal }).then((isMine) => {
        this._awaited.delete(id);
        if (isMine) void this._scan(postman);
      });
    }
    const left = new Set(await this._drawer._keys()); // the store may have vanished before this session
    // The latest first, because each that is taken needs the earlier ones of its subject.
    const subjects = new Set<string>();
    const taken = readable.reverse().filter((entry) => {
      const key = keyOf(entry);
      const [{ until }, subject] = this._seen.get(entry) as [Letter, string];
      if (until) return this._hasLock(key);
      if (this._hasLock(key) || postman._waitsFor(subject, key)) subjects.add(subject);
      return subjects.has(subject);
    });
    const adopt = (entries: string[], known: Set<string>): void => {
      for (const entry of entries) {
        const key = keyOf(entry);
        const [letter] = this._seen.get(entry) ?? [];
        if (!letter || !(left.has(entry) || left.has(`wait/${key}`))) continue;
        this._seen.delete(entry);
        if (letter.reply) this._requests.add(key);
        known.add(key);
        postman._adopt(key, letter, session);
      }
    };
    adopt(taken.reverse(), this._own);
    adopt(refused, this._back);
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
      void (locks ? locks.request(this._drawer._prefix + id, options, hold).catch(() => hold(true)) : hold(true));
    });
  }

  /** Releases a lock when it is not needed: a page that holds one is not kept for the back button. */
  private _release(id: string): void {
    for (const key of this._own) if (clientOf(key) === id) return;
    this._locks.get(id)?.();
    this._locks.delete(id);
    if (id !== this._id) return;
    this._locked = undefined;
    this._id = newID(); // a tab that has waited for the old lock may get it and then be frozen
  }
}

const keyOf = (entry: string): string => entry.slice(entry.indexOf('/') + 1);

/** Returns the client that has stored a publish. @internal */
export const clientOf = (key: string): string => key.slice(key.indexOf('/') + 1);
