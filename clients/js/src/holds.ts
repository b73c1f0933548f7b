import { backoff, now, unref, type Timer } from './clock.js';
import { errorOf, retryMs, type Answer, type Sender } from './connection.js';
import { Emitter } from './emitter.js';
import { TidewireError } from './errors.js';
import type { Hold } from './hold.js';
import type { Starts, Wait } from './starts.js';
import { isBlank, isSame, type Identity } from './user.js';
import { field } from './value.js';

/** One call of `hold`. */
interface Holder {
  _value: string; // the field of the op
  _events: Emitter<{ change: void }>;
  _awaited?: Identity; // This is its user, since the token has been missing or has seemed to be another user's.
  _ended?: TidewireError; // It has left its key for this reason, because the key may go on for the next user's holds.
}

/** What a node knows of a key. It ends with the connection. */
interface Wire {
  _full?: string; // the subject, while the node has the key
  _sent?: string; // the value that need not be sent again
  _isAsking?: boolean;
  _isStuck?: boolean; // another value would be refused too, and count as a bad request
  _retry?: Timer; // set until the next op may be sent
  _refusedAt?: number; // The key has been in its backoff since this time. A wait that the node has asked for has none.
}

/** A subject that is held. */
interface Key {
  _subject: string;
  _holders: Set<Holder>; // the value of the last one counts
  _wire: Wire;
  _error?: TidewireError;
  _refusals: number;
  _wait?: Wait; // It is set while a value is unsent, and has the deadline of the oldest such value.
  _previous?: string; // the full subject on an earlier connection, until a node has been told to replace it
}

function fieldOf(value: unknown): string {
  if (value === null) throw new TypeError('a hold needs a value: call close to let go');
  return field(value, undefined);
}

/** Brings the keys that the node has in line with those that the application holds. @internal */
export class Holds {
  private _keys = new Map<string, Key>();

  constructor(private _link: Sender, private _starts: Starts) {}

  get _isEmpty(): boolean {
    return !this._keys.size;
  }

  /** With `ended`, returns a hold that has ended for this reason. */
  _hold<T>(subject: string, first: T, ended: TidewireError | undefined): Hold<T> {
    const holder: Holder = { _value: fieldOf(first), _events: new Emitter() };
    const key = this._keys.get(subject) ?? { _subject: subject, _holders: new Set(), _wire: {}, _error: ended, _refusals: 0 };
    if (!ended) this._keys.set(subject, key);
    // Wait for a microtask: frameworks close a hold and make the next one at once.
    const changed = (): void => queueMicrotask(() => this._send(key));
    const isOpen = (): boolean => key._holders.has(holder);
    key._holders.add(holder);
    key._wait = this._starts._newWait(key._wait);
    changed();
    return {
      get subject() {
        return isOpen() ? key._wire._full : undefined;
      },
      get error() {
        return isOpen() ? key._error : holder._ended;
      },
      set: (value) => {
        const next = fieldOf(value);
        if (next === holder._value || !key._holders.delete(holder)) return;
        holder._value = next;
        key._wait = this._starts._newWait(key._wait);
        key._holders.add(holder);
        changed();
      },
      close: () => {
        key._holders.delete(holder);
        holder._ended = undefined;
        changed();
      },
      onChange: (listener) => holder._events.on('change', listener),
    };
  }

  /** Sends what the node lacks. */
  _sendAll(): void {
    for (const key of [...this._keys.values()]) this._send(key);
  }

  /**
   * Ends the backoff of refused holds, because the user may just have got the permission. Their token must have been
   * asked for after `since`, by default after their refusal.
   */
  _retryNow(since?: number): void {
    for (const key of [...this._keys.values()]) {
      if (key._wire._refusedAt !== undefined) this._endBackoff(key, since ?? key._wire._refusedAt);
    }
  }

  _disconnected(): void {
    for (const key of [...this._keys.values()]) {
      key._previous = key._wire._full ?? key._previous;
      this._reset(key, key._error);
    }
    this._sendAll();
  }

  /** There is no token, perhaps only for a moment. The holds wait until `user` has one again. */
  _suspend(user: Identity, why: TidewireError): void {
    if (!isBlank(user)) this._await(user);
    for (const key of [...this._keys.values()]) this._show(key, key._wire._full, why);
  }

  /** The holds that exist now are sent only for `user`. */
  _await(user: Identity): void {
    for (const key of this._keys.values()) for (const holder of key._holders) holder._awaited ??= user;
  }

  /** A node has accepted `user`. The holds that wait go on if they are this user's, and otherwise end with `why`. */
  _sawUser(user: Identity, why: TidewireError): void {
    for (const key of [...this._keys.values()]) {
      const waiting = [...key._holders].filter((holder) => holder._awaited);
      const others = waiting.filter((holder) => !isSame(holder._awaited as Identity, user));
      if (others.length) this._endHolders(key, others, why);
      else if (waiting.length && this._link._conn?._speaksFor(user)) {
        clearTimeout(key._wire._retry);
        key._wire._retry = key._wire._refusedAt = undefined;
        for (const holder of waiting) holder._awaited = undefined;
        this._send(key);
      }
    }
  }

  /** Ends the holds of an earlier user. The next user's holds of that subject start anew. */
  private _endHolders(key: Key, holders: Holder[], why: TidewireError): void {
    for (const holder of holders) {
      key._holders.delete(holder);
      holder._ended = why;
    }
    key._previous = undefined;
    key._refusals = 0;
    this._reset(key, undefined);
    for (const holder of holders) holder._events._emit('change', undefined);
    this._send(key);
  }

  /** Ends all holds. The connection on which they were made must end too. */
  _end(why: TidewireError): void {
    const all = [...this._keys.values()];
    this._keys.clear();
    for (const key of all) this._reset(key, why);
  }

  _unheld(a: Answer): void {
    const key = this._keys.get(a.subject as string);
    if (!key) return;
    // Kafka or the topic's schema has refused this value, so only another one is worth sending.
    const isBadValue = !retryMs(a) && (a.reason === 'bad_request' || a.reason === 'too_large');
    if (!isBadValue) this._sendLater(key, retryMs(a));
    this._show(key, undefined, new TidewireError(a.reason, `the server took away ${a.subject}: ${a.reason}`));
    this._useRoom();
  }

  private _reset(key: Key, error: TidewireError | undefined): void {
    clearTimeout(key._wire._retry);
    key._wire = { _full: key._wire._full };
    this._show(key, undefined, error);
  }

  private _send(key: Key): void {
    const { _subject: subject, _wire: wire } = key;
    const value = [...key._holders].at(-1)?._value;
    const c = this._link._conn;
    if (!value || value === wire._sent) key._wait = undefined;
    if (this._keys.get(subject) !== key || wire._isAsking) return;
    if (!value && !wire._full) {
      clearTimeout(wire._retry);
      if (!wire._isStuck) this._keys.delete(subject);
      return;
    }
    if (!c || wire._retry || (value && (wire._isStuck || value === wire._sent))) return;
    if (this._starts._mustWait(key._wait, c)) return;
    if ([...key._holders].some(({ _awaited: user }) => user && !c._speaksFor(user))) return this._sendLater(key, 0);
    for (const holder of key._holders) holder._awaited = undefined;
    key._wait = undefined;
    const op = { op: 'hold', id: this._link._nextID(), subject, previous: value && key._previous };
    wire._isAsking = true;
    wire._sent = value;
    c._send(op, (a) => {
      wire._isAsking = false;
      this._answered(key, a, !!value);
      this._send(key);
    }, `{${value ?? ''}${JSON.stringify(op).slice(1)}`);
  }

  private _answered(key: Key, a: Answer, hasValue: boolean): void {
    const wire = key._wire;
    if (a.op === 'held' || !(hasValue || retryMs(a))) {
      key._refusals = 0;
      key._previous = undefined;
      this._show(key, hasValue ? a.subject : undefined, undefined);
      if (!hasValue) this._useRoom();
      return;
    }
    if (retryMs(a) || a.code === 'forbidden' || a.code === 'unauthenticated') this._sendLater(key, retryMs(a));
    else wire._isStuck = a.code !== 'too_large';
    this._show(key, wire._full, errorOf(a));
  }

  private _sendLater(key: Key, waitMs: number): void {
    const wire = key._wire;
    const refusedAt = now();
    wire._sent = undefined;
    wire._refusedAt = waitMs ? undefined : refusedAt;
    clearTimeout(wire._retry);
    wire._retry = unref(waitMs ? setTimeout(() => this._sendAgain(key), waitMs) : setTimeout(() => this._endBackoff(key, refusedAt), backoff(key._refusals++)));
  }

  /** After a verdict, a token that is fresher than `since` may have the permission. */
  private _endBackoff(key: Key, since: number): void {
    clearTimeout(key._wire._retry);
    key._wire._refusedAt = undefined;
    this._link._conn?._await(() => this._sendAgain(key), since);
  }

  private _sendAgain(key: Key): void {
    key._wire._retry = undefined;
    this._send(key);
  }

  /** The node has one key less, so one that was too many may fit. */
  private _useRoom(): void {
    for (const { _wire: wire, _error: error } of this._keys.values()) {
      if (error?.code === 'limit') wire._isStuck = wire._sent = undefined;
    }
    this._sendAll();
  }

  private _show(key: Key, full: string | undefined, error: TidewireError | undefined): void {
    if (full === key._wire._full && error?.code === key._error?.code) return;
    key._wire._full = full;
    key._error = error;
    for (const holder of [...key._holders]) holder._events._emit('change', undefined);
  }
}
