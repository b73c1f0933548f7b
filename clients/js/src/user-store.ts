import { TidewireError } from './errors.js';
import { newID } from './id.js';
import { isListItem, KeylessMove } from './keyless-move.js';
import type { Store } from './store.js';
import { Items } from './store-items.js';
import { StoreWatchdog } from './store-watchdog.js';
import { Tabs, type TabMessage } from './tabs.js';
import type { Tokens } from './tokens.js';
import { isBlank, isSame, merged, type Identity } from './user.js';

/** This release writes format 2. Format 1 had no owner, no layers and no refused publishes. @internal */
export const FORMAT = 2;

const ACCESS_DENIED = "it is another user's, or a logout has deleted it";
const DELETED = 'it was deleted';
const TIMED_OUT = 'it does not answer';
const KEYLESS_LEFT = "what was stored without a storeKey stays on the device, because neither the key nor a node has shown that it is this user's";
// A logout waits this long for a first token, which may show that the store is another user's. It cannot wait for ever,
// because the owner's data must go even if the function hangs, and `StoreWatchdog` gives up after five seconds.
const LOGOUT_TOKEN_WAIT_MS = 4000;

/** Returns whether a failed write may have failed for lack of space, so that evicting a list could help. @internal */
export const mayBeFull = (error: unknown): boolean => ![ACCESS_DENIED, DELETED, TIMED_OUT].includes((error as Error).cause as string);

/** Returns whether a call failed because the store belongs to another user, or the user has logged out. @internal */
export const isAccessDenied = (error: unknown): boolean => (error as Error).cause === ACCESS_DENIED;

const failure = (cause: unknown): TidewireError =>
  cause instanceof TidewireError ? cause : new TidewireError('storage', `cannot use the store: ${String(cause)}`, { cause });

// This map holds the logout that is in progress in this page for each key prefix.
const runningLogouts = new Map<string, Promise<unknown>>();

/** A `UserStore` reports these events to the client. @internal */
export interface UserStoreEvents {
  _failed(error: TidewireError): void;
  /** The owner was read from the store, so `_isLocked` may have changed. */
  _ownerRead(): void;
  /** What was stored without a key has arrived in this part. */
  _moved(): void;
  _loggedOut(): void;
  _onTabMessage(message: TabMessage): void;
}

/**
 * Gives access to one user's items in the application's `Store`. They share a key prefix. Its methods reject with the
 * code `storage`.
 *
 * 1. A session item, `session/ID`, exists from the first use until the logout, and holds the format and the owner. If
 *    it is missing later, the store was wiped. What the client learns about the owner later goes into
 *    `session/ID/owner`, because rewriting the session item could hide a wipe that has just happened.
 * 2. The store is locked while the client's user is not the owner: no list or publish is read, written or deleted.
 *    The part without a key is nobody's, so it is locked for good once there is any user or owner.
 * 3. Before a list or publish is written, the store must name the client's user as its owner, as far as that user is
 *    known.
 * 4. If the session item is gone and no tab has announced a logout, only a publish creates a new session. A list does
 *    not, because the user may have cleared the site's data on purpose.
 *
 * @internal
 */
export class UserStore {
  readonly _prefix: string;
  readonly _tabs: Tabs;
  _owner: Identity = {};

  private _items: Items;
  private _move: KeylessMove | undefined;
  private _hasMetUser = false;
  private _isOwnerRead = false;
  private _session: Promise<string> | undefined;
  private _sessions: string[] = []; // These are all the sessions that this client has seen. It uses the last one.
  private _recreatedSession: string | undefined; // This client created this session after a wipe (rule 4).
  private _isLoggedOut = false;
  private _firstUser: Identity;
  private _earlierLogout: Promise<unknown> | undefined;
  private _watchdog = new StoreWatchdog(() => failure(TIMED_OUT));
  // This map holds the last queued call for a key, if that call is a read that has not started yet.
  private _queuedReads = new Map<string, Promise<unknown>>();
  private _queues = new Map<string, Promise<unknown>>(); // This map holds the last unfinished call for each key.

  constructor(store: Store, private _storeKey: string, private _tokens: Tokens, private _events: UserStoreEvents) {
    this._prefix = `tidewire/${encodeURIComponent(_storeKey)}/`;
    this._items = new Items(store, this._prefix, this._watchdog);
    if (_storeKey) this._move = new KeylessMove(this._items, _storeKey, FORMAT, _tokens, () => _events._moved());
    this._tabs = new Tabs(this._prefix, (message) => this._onTabMessage(message));
    this._firstUser = _tokens._who;
    this._earlierLogout = this._runningLogout;
  }

  get _isLocked(): boolean {
    if (this._storeKey) return !isSame(this._owner, this._tokens._who);
    return (this._hasMetUser ||= !isBlank(this._owner) || !isBlank(this._tokens._who));
  }

  /** This page is deleting the user's items until this promise resolves. */
  get _runningLogout(): Promise<unknown> | undefined {
    return runningLogouts.get(this._prefix);
  }

  /** Returns whether another client uses this store, and not a different one with the same name. */
  _knows(session: string): boolean {
    return this._sessions.includes(session);
  }

  /** Returns this user's keys, sorted and without the prefix. */
  _keys(): Promise<string[]> {
    return this._sharedRead('', () => this._items._list());
  }

  _get(key: string): Promise<string | undefined> {
    return this._sharedRead(key, async () => {
      const text = await this._items._read(key);
      this._checkAccess();
      return text ?? undefined;
    });
  }

  /**
   * Writes an item, and returns the session in which it is stored. A publish passes its `author`, who may no longer be
   * the client's user. The write is rejected if the author is not the owner. It begins when `after` has resolved.
   */
  _set(key: string, text: string, author?: Identity, after?: Promise<unknown>): Promise<string> {
    return this._enqueue(key, async () => {
      await after;
      const session = await this._ensureOwner(!!author);
      if (author && !isSame(author, this._owner)) throw failure(ACCESS_DENIED);
      await this._put(session, key, text);
      return session;
    });
  }

  /**
   * Calls the store in this task, without the reads of `_set`, because a page that is left may get no further task. It
   * does nothing unless an earlier call has shown that the store is the author's.
   */
  _setNow(key: string, text: string, author: Identity): void {
    const isOpen = this._isOwnerRead && !this._isLoggedOut && !this._isLocked && isSame(author, this._owner);
    if (isOpen) this._items._write(key, text).catch(() => {}); // If the page lives on, `_set` follows and reports.
  }

  _remove(key: string): Promise<unknown> {
    return this._enqueue(key, () => this._items._delete(key));
  }

  /**
   * Deletes an item even though the store is locked. This client wrote it before it knew that the store is another
   * user's.
   */
  _removeForeign(key: string): Promise<unknown> {
    return this._withTimeout(this._items._delete(key));
  }

  /** Records the client's user as the owner, unless the store belongs to somebody else. */
  _claim(): Promise<string> {
    return this._enqueue('session', () => this._ensureOwner(false));
  }

  /**
   * Records the user whom a node has named in a part without a key, unless that has an owner or publishes. The next
   * page would otherwise store this user's publishes until a node answers, and any user's key would get them.
   */
  async _claimKeyless(): Promise<void> {
    const owner = JSON.stringify({ format: FORMAT, ...this._tokens._who });
    const keys = (await this._items._list()).filter((key) => !isListItem(key));
    if (!keys.every((key) => key.startsWith('session/'))) return;
    for (const session of keys) await this._readOwner(session);
    if (isBlank(this._owner)) await this._items._write(`session/${newID()}`, owner);
  }

  /** Returns the current session. If it differs from an earlier result, the store was wiped in between. */
  _currentSession(isPublish: boolean): Promise<string> {
    return this._enqueue('session', async () => (await this._verifySession(isPublish))[0]);
  }

  /** Waits for all queued calls, and then stops listening to other tabs. */
  async _close(): Promise<void> {
    await this._withTimeout(Promise.all(this._queues.values())).catch(this._report);
    this._tabs._leave();
  }

  /**
   * Deletes all items once the client is closed, unless they belong to another user. A client that this page creates in
   * the meantime waits for the deletion. Rejects afterwards if keyless items stay that may be this user's.
   */
  async _logout(closed: Promise<void>): Promise<void> {
    const clear = (): Promise<boolean> => this._clear();
    const cleared = closed.then(() => this._withTimeout(clear().catch(clear)));
    const ended = cleared.catch(() => {});
    runningLogouts.set(this._prefix, ended);
    await ended;
    if (runningLogouts.get(this._prefix) === ended) runningLogouts.delete(this._prefix);
    if (await cleared) throw new TidewireError('storage', KEYLESS_LEFT);
  }

  /**
   * Reports a failure to the application. Denied access is left out, because the application has been told its reason.
   */
  readonly _report = (error: unknown): undefined => {
    if (!isAccessDenied(error)) this._events._failed(failure(error));
  };

  /**
   * Deletes all items. The session items go after the others, so that an interrupted logout leaves no data without an
   * owner. Returns whether keyless items stay that may be this user's.
   */
  private async _clear(): Promise<boolean> {
    this._isLoggedOut = true;
    let logout: string[] = [];
    try {
      logout = await this._items._list('session/');
      for (const session of logout) await this._readOwner(session);
      if (!isBlank(this._owner)) await this._tokens._awaitFirstToken(LOGOUT_TOKEN_WAIT_MS);
    } finally {
      // The other tabs must empty their screens even if the store fails.
      this._tabs._join();
      if (!this._isLocked) this._tabs._broadcast({ logout: [...logout, ...this._sessions] });
      this._tabs._leave();
    }
    if (this._isLocked) return false;
    const isKeylessLeft = !!(await this._move?._discard());
    const remove = (keys: string[]): Promise<unknown> => Promise.all(keys.map((key) => this._items._delete(key)));
    await remove((await this._items._list()).filter((key) => !logout.includes(key)));
    await remove(logout);
    await remove(await this._items._list()); // Another tab may have written items in the meantime.
    return isKeylessLeft;
  }

  private _onTabMessage(message: TabMessage): void {
    if (this._isLoggedOut || this._isLocked) return;
    if (!message.logout) return this._events._onTabMessage(message);
    if (!message.logout.some((session) => this._sessions.includes(session))) {
      // The logout names none of our sessions, so it concerns a different store with the same name. The exception is
      // that our store was wiped and a newer tab has created a new session, so we check whether ours still exists.
      const session = this._sessions.at(-1);
      if (session) this._items._read(session).then((text) => text || this._onTabMessage({ logout: [session] }), this._report);
      return;
    }
    this._isLoggedOut = true;
    this._events._loggedOut();
    // This client may have mistaken the logout for a wipe and stored its publishes again, so it must delete them.
    const undo = async (): Promise<void> => {
      await this._close();
      if (this._recreatedSession && (await this._items._read(this._recreatedSession))) await this._clear();
    };
    undo().catch(this._report);
  }

  private _checkAccess(): void {
    if (this._isLoggedOut || this._isLocked) throw failure(ACCESS_DENIED);
  }

  /** Reads an item under `session/` and updates `_owner` from it. Returns its text, or undefined if it is missing. */
  private async _readOwner(session: string): Promise<string | undefined> {
    const text = await this._items._read(session);
    if (!text) return undefined;
    let stored: Identity & { format: number };
    try {
      stored = JSON.parse(text); // In format 1 the text is just the number 1.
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
    if (this._storeKey && !this._isOwnerRead) await this._dropUnprovenOwner();
    await this._move?._run();
    const found = await this._items._list('session/'); // Tabs that start at the same time may each create a session.
    const session = found[0] ?? `session/${newID()}`;
    if (!found.length) {
      this._checkAccess();
      if (this._sessions.length) this._recreatedSession = session;
      await this._items._write(session, JSON.stringify({ format: FORMAT, ...this._owner }));
      found.push(...(await this._items._list('session/')));
    }
    this._sessions.push(...found, session);
    for (const one of found) await this._readOwner(one);
    if (!isBlank(this._owner)) await this._tokens._awaitFirstToken();
    this._isOwnerRead = true;
    this._events._ownerRead();
    return session;
  }

  /**
   * Deletes the owner of an otherwise empty part, unless the key or a node has confirmed that owner. The app may have
   * had the previous user's token for one start, which would lock the key's user out for good.
   */
  private async _dropUnprovenOwner(): Promise<void> {
    const keys = await this._items._list();
    if (!keys.every((key) => key.startsWith('session/'))) return;
    for (const key of keys.filter((one) => one.endsWith('/owner'))) {
      await this._readOwner(key);
      const { user, sub } = this._owner;
      if (user || sub === this._storeKey) return;
      this._owner = {};
      await this._items._delete(key);
    }
  }

  /**
   * Reads the session again, because another tab may have claimed or deleted it. Returns the session and its stored
   * text about the owner, which is empty if the session had to be replaced.
   */
  private async _verifySession(isPublish: boolean): Promise<[string, string]> {
    const opened = this._openSession();
    const session = await opened;
    const [text, claim] = await Promise.all([session, `${session}/owner`].map((key) => this._readOwner(key)));
    if (isBlank(this._owner)) this._owner = { ...this._firstUser };
    this._events._ownerRead();
    this._checkAccess();
    if (text) return [session, claim ?? text];
    if (!isPublish && !(await this._items._list('session/')).length) throw failure(DELETED);
    if (this._session === opened) this._session = undefined;
    const next = await this._openSession();
    this._checkAccess();
    return [next, ''];
  }

  private async _ensureOwner(isPublish: boolean): Promise<string> {
    const [session, stored] = await this._verifySession(isPublish);
    if (this._storeKey) this._owner = merged(this._owner, this._tokens._who);
    const text = JSON.stringify({ format: FORMAT, ...this._owner });
    if (text !== stored) await this._put(session, `${session}/owner`, text);
    return session;
  }

  private async _put(session: string, key: string, text: string): Promise<void> {
    await this._items._write(key, text);
    // The item is in the store even if this read fails. A caller that took it for missing would not keep it up to date.
    if (await this._items._read(session).catch(() => true)) return;
    await this._items._delete(key); // A logout may have listed the keys before this write.
    throw failure(DELETED);
  }

  /**
   * Queues a read, or joins one that is queued for the same key. Saving a list reads the usage of all other lists, so
   * concurrent saves would otherwise make the same reads many times.
   */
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

  /** Runs `f` after the earlier calls for the same key, so that an older value never overwrites a newer one. */
  private _enqueue<T>(key: string, f: () => Promise<T>): Promise<T> {
    const run = async (): Promise<T> => {
      await this._openSession();
      this._checkAccess();
      if (this._move) await this._move._run().then(() => this._checkAccess()); // A token or a node may just have shown the owner.
      return f();
    };
    // A failed call is retried once, which is enough for a database that only has to reopen its connection.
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
