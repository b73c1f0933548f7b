import { TidewireError } from './errors.js';
import { newID } from './id.js';
import { StoreWatchdog } from './store-watchdog.js';
import type { Store } from './store.js';
import { Tabs, type TabMessage } from './tabs.js';
import type { Tokens } from './tokens.js';
import { isKnown, isSame, merged, type Identity } from './user.js';

/** The format of what this release stores. Format 1 has no owner, no layers and no refused publishes. @internal */
export const FORMAT = 2;

const ACCESS_DENIED = "it is another user's, or a logout has deleted it";
const DELETED = 'it was deleted';
const TIMED_OUT = 'it does not answer';

/** Returns whether a write that has failed in this way may succeed with more room. @internal */
export const mayBeFull = (error: unknown): boolean => ![ACCESS_DENIED, DELETED, TIMED_OUT].includes((error as Error).cause as string);

/** Returns whether a call has failed because the client may not use the store. @internal */
export const isAccessDenied = (error: unknown): boolean => (error as Error).cause === ACCESS_DENIED;

const failure = (cause: unknown): TidewireError =>
  cause instanceof TidewireError ? cause : new TidewireError('storage', `cannot use the store: ${String(cause)}`, { cause });

const runningLogouts = new Map<string, Promise<unknown>>(); // by prefix: the one that is under way in this page

/** What a drawer reports to the client. @internal */
export interface UserStoreEvents {
  _failed(error: TidewireError): void;
  /** The owner was read, so `_isLocked` may have changed. */
  _ownerRead(): void;
  _loggedOut(): void;
  _onTabMessage(message: TabMessage): void;
}

/**
 * One user's part of a store. Its methods reject with the code `storage`.
 *
 * 1. A key `session/…` exists from the first use until the logout. It has the format and the owner. What is learned of
 *    the owner later is in `session/…/owner`: to write the session again could hide that the store has just vanished.
 * 2. While the client's user is not the owner, nothing of the owner's is read, written or deleted.
 * 3. Nothing is written until the session names the client's user, as far as that is known.
 * 4. If the session is gone and no tab has told of a logout, only a publish starts a new one. Lists stay away: the user
 *    may have cleared the site's data on purpose.
 *
 * @internal
 */
export class UserStore {
  readonly _prefix: string;
  readonly _tabs: Tabs;
  _owner: Identity = {};

  private _session: Promise<string> | undefined;
  private _sessions: string[] = []; // all that this client knows; it uses the last
  private _recreatedSession: string | undefined; // the session that it has started by rule 4
  private _isLoggedOut = false;
  private _firstUser: Identity;
  private _earlierLogout: Promise<unknown> | undefined;
  private _watchdog = new StoreWatchdog(() => failure(TIMED_OUT));
  private _queuedReads = new Map<string, Promise<unknown>>(); // by key: the last call, if that is a read that has not begun
  private _queues = new Map<string, Promise<unknown>>(); // by key: the last call that has not ended

  constructor(private _store: Store, name: string, private _tokens: Tokens, private _events: UserStoreEvents) {
    this._prefix = `tidewire/${encodeURIComponent(name)}/`;
    this._tabs = new Tabs(this._prefix, (message) => this._onTabMessage(message));
    this._firstUser = _tokens._who;
    this._earlierLogout = runningLogouts.get(this._prefix);
  }

  get _isLocked(): boolean {
    return !isSame(this._owner, this._tokens._who);
  }

  /** Returns all keys, in order. */
  _keys(): Promise<string[]> {
    return this._sharedRead('', () => this._list(''));
  }

  _get(key: string): Promise<string | undefined> {
    return this._sharedRead(key, async () => {
      const text = await this._read(key);
      this._checkAccess();
      return text ?? undefined;
    });
  }

  /** Returns the session in which the text is stored. A publish has an author, who may no longer be the client's user. */
  _set(key: string, text: string, author?: Identity): Promise<string> {
    return this._enqueue(key, async () => {
      const session = await this._ensureOwner(!!author);
      if (author && !isSame(author, this._owner)) throw failure(ACCESS_DENIED);
      await this._put(session, key, text);
      return session;
    });
  }

  _remove(key: string): Promise<unknown> {
    return this._enqueue(key, () => this._delete(key));
  }

  /** Deletes what this client has written before it knew that the store is another user's. */
  _removeForeign(key: string): Promise<unknown> {
    return this._withTimeout(this._delete(key));
  }

  /** Makes the client's user the owner, if there is none. */
  _claim(): Promise<string> {
    return this._enqueue('session', () => this._ensureOwner(false));
  }

  /** Returns the session. If it is another one than before, all that was stored is gone. */
  _currentSession(isPublish: boolean): Promise<string> {
    return this._enqueue('session', async () => (await this._verifySession(isPublish))[0]);
  }

  /** Resolves when all calls so far have ended. */
  async _close(): Promise<void> {
    await this._withTimeout(Promise.all(this._queues.values())).catch(this._report);
    this._tabs._leave();
  }

  /** Deletes everything once the client is closed, unless it is another user's. Clients that are made meanwhile wait. */
  async _logout(closed: Promise<void>): Promise<void> {
    const clear = (): Promise<void> => this._clear();
    const cleared = closed.then(() => this._withTimeout(clear().catch(clear)));
    const ended = cleared.catch(() => {});
    runningLogouts.set(this._prefix, ended);
    await ended;
    if (runningLogouts.get(this._prefix) === ended) runningLogouts.delete(this._prefix);
    return cleared;
  }

  /** Tells the application of a failure, unless it knows the reason already. */
  readonly _report = (error: unknown): undefined => {
    if (!isAccessDenied(error)) this._events._failed(failure(error));
  };

  /** The owner stays for as long as anything else does. */
  private async _clear(): Promise<void> {
    this._isLoggedOut = true;
    let logout: string[] = [];
    try {
      logout = await this._list('session/');
      for (const session of logout) await this._readOwner(session);
      if (isKnown(this._owner)) await this._tokens._awaitFirstToken();
    } finally {
      // The other tabs must empty their screens even if the store fails.
      this._tabs._join();
      if (!this._isLocked) this._tabs._broadcast({ logout: [...logout, ...this._sessions] });
      this._tabs._leave();
    }
    if (this._isLocked) return;
    const remove = (keys: string[]): Promise<unknown> => Promise.all(keys.map((key) => this._delete(key)));
    await remove((await this._list('')).filter((key) => !logout.includes(key)));
    await remove(logout);
    await remove(await this._list('')); // what another tab has written in the meantime
  }

  private _onTabMessage(message: TabMessage): void {
    if (this._isLoggedOut || this._isLocked) return;
    if (!message.logout) return this._events._onTabMessage(message);
    if (!message.logout.some((session) => this._sessions.includes(session))) {
      // It is about another store with this name, unless this one has vanished and a newer tab has started it anew.
      const session = this._sessions.at(-1);
      if (session) this._read(session).then((text) => text || this._onTabMessage({ logout: [session] }), this._report);
      return;
    }
    this._isLoggedOut = true;
    this._events._loggedOut();
    // The news may have come after this client had taken the logout for a lost database.
    const undo = async (): Promise<void> => {
      await this._close();
      if (this._recreatedSession && (await this._read(this._recreatedSession))) await this._clear();
    };
    undo().catch(this._report);
  }

  private _checkAccess(): void {
    if (this._isLoggedOut || this._isLocked) throw failure(ACCESS_DENIED);
  }

  private _read(key: string): Promise<string | null | undefined> {
    return this._watchdog._call(() => this._store.getItem(this._prefix + key), true);
  }

  private _write(key: string, text: string): Promise<unknown> {
    return this._watchdog._call(() => this._store.setItem(this._prefix + key, text));
  }

  private _delete(key: string): Promise<unknown> {
    return this._watchdog._call(() => this._store.removeItem(this._prefix + key));
  }

  private async _list(start: string): Promise<string[]> {
    const all = await this._watchdog._call(() => this._store.getAllKeys(), true);
    const prefix = this._prefix + start;
    return all.filter((key) => key.startsWith(prefix)).map((key) => key.slice(this._prefix.length)).sort();
  }

  /** Returns what an entry under `session/` says; undefined if it is gone. */
  private async _readOwner(session: string): Promise<string | undefined> {
    const text = await this._read(session);
    if (!text) return undefined;
    let stored: Identity & { format: number };
    try {
      stored = JSON.parse(text); // format 1 has the number 1 here
    } catch {
      if (this._isLoggedOut) return text;
      throw failure('its owner cannot be read: call logout to empty it');
    }
    if (stored.format > FORMAT && !this._isLoggedOut) throw failure(`a newer release has written it in format ${stored.format}: update the app`);
    this._owner = isSame(this._owner, stored) ? merged(this._owner, stored) : merged({}, stored);
    return text;
  }

  private _openSession(): Promise<string> {
    return (this._session ??= this._findOrCreateSession().catch((error: unknown) => {
      this._session = undefined;
      throw error;
    }));
  }

  private async _findOrCreateSession(): Promise<string> {
    await this._earlierLogout;
    this._checkAccess();
    this._tabs._join();
    const found = await this._list('session/'); // tabs that start together make one each
    const session = found[0] ?? `session/${newID()}`;
    if (!found.length) {
      if (this._sessions.length) this._recreatedSession = session;
      await this._write(session, JSON.stringify({ format: FORMAT, ...this._owner }));
      found.push(...(await this._list('session/')));
    }
    this._sessions.push(...found, session);
    for (const one of found) await this._readOwner(one);
    if (isKnown(this._owner)) await this._tokens._awaitFirstToken();
    this._events._ownerRead();
    return session;
  }

  /** Reads the session again, since another tab may have claimed or deleted it. Returns it and what it says. */
  private async _verifySession(isPublish: boolean): Promise<[string, string]> {
    const opened = this._openSession();
    const session = await opened;
    const [text, claim] = await Promise.all([session, `${session}/owner`].map((key) => this._readOwner(key)));
    if (!isKnown(this._owner)) this._owner = { ...this._firstUser };
    this._events._ownerRead();
    this._checkAccess();
    if (text) return [session, claim ?? text];
    if (!isPublish && !(await this._list('session/')).length) throw failure(DELETED);
    if (this._session === opened) this._session = undefined;
    const next = await this._openSession();
    this._checkAccess();
    return [next, ''];
  }

  private async _ensureOwner(isPublish: boolean): Promise<string> {
    const [session, stored] = await this._verifySession(isPublish);
    this._owner = merged(this._owner, this._tokens._who);
    const text = JSON.stringify({ format: FORMAT, ...this._owner });
    if (text !== stored) await this._put(session, `${session}/owner`, text);
    return session;
  }

  private async _put(session: string, key: string, text: string): Promise<void> {
    await this._write(key, text);
    if (await this._read(session)) return;
    await this._delete(key); // a logout may have missed it
    throw failure(DELETED);
  }

  /** Reads in turn. Each list that is saved looks at all others, so those that wait for the same read share it. */
  private _sharedRead<T>(key: string, f: () => Promise<T>): Promise<T> {
    if (this._queuedReads.has(key)) return this._queuedReads.get(key) as Promise<T>;
    const unshare = (): unknown => this._queuedReads.get(key) === read && this._queuedReads.delete(key);
    const read: Promise<T> = this._enqueue(key, () => {
      unshare();
      return f();
    }).finally(unshare);
    this._queuedReads.set(key, read);
    return read;
  }

  /** Calls `f` after the earlier calls for this key, so that an older text never replaces a newer one. */
  private _enqueue<T>(key: string, f: () => Promise<T>): Promise<T> {
    const run = async (): Promise<T> => {
      await this._openSession();
      this._checkAccess();
      return f();
    };
    // One more try is all that a database needs whose connection was lost.
    const call = (this._queues.get(key) ?? Promise.resolve()).then(run).catch(run);
    const ended = call.catch(() => {}).then(() => {
      if (this._queues.get(key) === ended) this._queues.delete(key);
    });
    this._queues.set(key, ended);
    this._queuedReads.delete(key);
    return this._withTimeout(call);
  }

  private _withTimeout<T>(call: Promise<T>): Promise<T> {
    return this._watchdog._withTimeout(call).catch((cause: unknown) => Promise.reject(failure(cause)));
  }
}
