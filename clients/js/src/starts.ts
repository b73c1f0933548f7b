import { unref } from './clock.js';
import type { Connection } from './connection.js';

/** A node that does not answer a subscription delays writes for at most this long. @internal */
export const START_WAIT_MS = 3000;

/** What `Starts` needs of a subscription. `Subscription` explains each member. @internal */
export interface Starter {
  readonly _needsStart: boolean;
  _delays(c: Connection): boolean;
}

/** How long writes have waited on one connection. Each number is a `_mark`. */
interface Waits {
  _conn: Connection;
  _timed: number; // A timer has been started for the subscriptions up to this one.
  _expired: number; // No write waits any longer for the subscriptions up to this one.
}

/**
 * Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the application has begun before
 * it. Otherwise a subscription could start after the write's record, and miss it. The subjects do not matter, because
 * a mapping or a backend may turn the write into a record of any subject.
 *
 * @internal
 */
export class Starts {
  /** This many subscriptions have begun. A write notes the number when the application makes it. */
  _mark = 0;

  private _starting = new Map<Starter, number>(); // Each subscription has its mark here, the oldest first.
  private _waits: Waits | undefined;
  private _isAwaited = false;

  /** `_resend` must offer each waiting write to `_mustWait` again. */
  constructor(private _isPaused: () => boolean, private _resend: () => void) {}

  get _isEmpty(): boolean {
    return !this._starting.size;
  }

  _add(s: Starter): void {
    if (s._needsStart) this._starting.set(s, ++this._mark);
  }

  /** Handles a step of a subscription's start. */
  _advanced(s: Starter): void {
    if (!this._starting.has(s)) return;
    if (!s._needsStart) this._starting.delete(s);
    this._wake();
  }

  /** Lets the waiting writes try again. A microtask keeps them out of the middle of a feed's ops. */
  _wake(): void {
    if (this._isAwaited) queueMicrotask(this._resend);
    this._isAwaited = false;
  }

  /** Returns whether a write with this mark must not be sent on `c` yet. */
  _mustWait(mark: number, c: Connection): boolean {
    if (this._isEmpty || this._isPaused()) return false; // A pause has only seconds to send, and may have no timers.
    if (this._waits?._conn !== c) this._waits = { _conn: c, _timed: 0, _expired: 0 };
    const waits = this._waits;
    for (const [s, began] of this._starting) {
      if (began > mark) break;
      if (began <= waits._expired || !s._delays(c)) continue;
      this._isAwaited = true;
      this._limitWait(waits, mark);
      return true;
    }
    return false;
  }

  private _limitWait(waits: Waits, mark: number): void {
    if (mark <= waits._timed) return;
    const last = (waits._timed = this._mark); // Otherwise the waits of one subject's publishes would add up.
    unref(setTimeout(() => {
      waits._expired = last;
      this._wake();
    }, START_WAIT_MS));
  }
}
