import { now, unref, type Timer } from './clock.js';
import type { Connection } from './connection.js';

/** A write waits for earlier subscriptions for at most this much connected time. @internal */
export const START_WAIT_MS = 3000;

/** What `Starts` needs of a subscription. `Subscription` explains each member. @internal */
export interface Starter {
  readonly _needsStart: boolean;
  _delays(c: Connection): boolean;
}

/** A write waits for the subscriptions up to `_mark`, until the client has been connected for `_until` ms. @internal */
export interface Wait {
  _mark: number;
  _until: number;
}

/**
 * Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the application has begun before
 * it. Otherwise a subscription could start after the write's record, and miss it. The subjects do not matter, because
 * a mapping or a backend may turn the write into a record of any subject.
 *
 * A subscription takes the deadline of the first write after it, so one that never starts delays writes only once.
 *
 * @internal
 */
export class Starts {
  private _mark = 0; // This many subscriptions have begun.
  private _starting = new Map<Starter, Wait>(); // Each subscription has its own mark here, the oldest first.
  private _untimed = new Set<Wait>(); // No write has followed these subscriptions yet.
  private _earlierMs = 0; // The earlier connections have lasted this long.
  private _connectedAt: number | undefined;
  private _timer: Timer;
  private _wakeAt = Infinity; // `_timer` fires at this connected time.
  private _isAwaited = false;

  /**
   * `_isEnding` says that the connection is about to end, so that a write cannot wait. `_resend` must offer each
   * waiting write to `_mustWait` again.
   */
  constructor(private _isEnding: () => boolean, private _resend: () => void) {}

  get _isEmpty(): boolean {
    return !this._starting.size;
  }

  private get _connectedMs(): number {
    return this._earlierMs + (this._connectedAt === undefined ? 0 : now() - this._connectedAt);
  }

  /** Notes whether the connection for writes is ready. Only that time counts, because no subscription starts offline. */
  _setConnected(isConnected: boolean): void {
    this._earlierMs = this._connectedMs;
    this._connectedAt = isConnected ? now() : undefined;
    clearTimeout(this._timer);
    this._wakeAt = Infinity;
  }

  _add(s: Starter): void {
    if (!s._needsStart) return;
    const start = { _mark: ++this._mark, _until: Infinity };
    this._starting.set(s, start);
    this._untimed.add(start);
  }

  /** Returns the wait of a write that the application makes now. It keeps the deadline of a write that it replaces. */
  _newWait(replaced?: Wait): Wait {
    const until = this._connectedMs + START_WAIT_MS;
    for (const start of this._untimed) start._until = until;
    this._untimed.clear();
    return { _mark: this._mark, _until: replaced?._until ?? until };
  }

  /** Handles a step of a subscription's start. */
  _advanced(s: Starter): void {
    const start = this._starting.get(s);
    if (!start) return;
    if (!s._needsStart) {
      this._starting.delete(s);
      this._untimed.delete(start);
    }
    this._wake();
  }

  /** Lets the waiting writes try again. A microtask keeps them out of the middle of a feed's ops. */
  _wake(): void {
    if (this._isAwaited) queueMicrotask(this._resend);
    this._isAwaited = false;
  }

  /** Returns whether a write must not be sent on `c` yet. */
  _mustWait(wait: Wait | undefined, c: Connection): boolean {
    const connectedMs = this._connectedMs;
    if (!wait || wait._until <= connectedMs || this._isEnding()) return false;
    for (const [s, start] of this._starting) {
      if (start._mark > wait._mark) break;
      if (start._until <= connectedMs) this._starting.delete(s);
      else if (s._delays(c)) {
        this._wakeBy(Math.min(start._until, wait._until));
        return true;
      }
    }
    return false;
  }

  private _wakeBy(until: number): void {
    this._isAwaited = true;
    if (this._wakeAt <= until) return;
    this._wakeAt = until;
    clearTimeout(this._timer);
    this._timer = unref(setTimeout(() => {
      this._wakeAt = Infinity;
      this._wake();
    }, until - this._connectedMs));
  }
}
