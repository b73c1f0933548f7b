import { now, unref, type Timer } from './clock.js';

const MAX_DRIFT = 1 / 1000; // The clocks of a node and a device may run this much apart.
const MAX_TIMEOUT_MS = 600_000;
const QUIET_MS = 1000;
const CHECK_MS = 1000; // A sleep is noticed this soon after its end.

/** Returns the unix time that was `ms` ago. It is positive, because a list without such a time is not loaded. @internal */
export const ago = (ms: number): number => Math.max(1, Date.now() - Math.round(ms > 0 ? ms : 0));

/** Returns the earlier of two times, of which each may be missing. @internal */
export const earlier = (a: number | undefined, b: number | undefined): number | undefined => (a && b ? Math.min(a, b) : a ?? b);

/**
 * Tells from the heartbeats of one connection whether its frames are late. The node cannot say that itself, because its
 * `stale` would wait in the same backlog, or be lost in the same silent network.
 *
 * @internal
 */
export class Lateness {
  /** While the connection is late, this is when the node sent the last heartbeat that has arrived, in unix milliseconds. */
  _since: number | undefined;

  private _began = now();
  private _elapsed = 0;
  private _baseline = 0; // This is the offset between the two clocks for a heartbeat without a delay.
  private _deadline: { _at: number; _sentAt: number; _timeout: number } | undefined; // A quiet connection has none.
  private _timer: Timer;

  /** It must be made when the connection's first frame arrives. */
  constructor(private _changed: () => void) {}

  /** Handles an `hb`. That of a quiet connection has neither field. */
  _heartbeat(elapsedMs: unknown, timeoutMs: unknown): void {
    if (typeof elapsedMs !== 'number' || typeof timeoutMs !== 'number' || timeoutMs <= 0) return this._quiet();
    const timeout = Math.min(timeoutMs, MAX_TIMEOUT_MS);
    const offset = now() - this._began - elapsedMs;
    this._baseline = Math.min(offset, this._baseline + Math.max(0, elapsedMs - this._elapsed) * MAX_DRIFT);
    this._elapsed = elapsedMs;
    const delay = offset - this._baseline;
    const sentAt = ago(delay);
    const isLate = delay > (this._since ? timeout / 2 : timeout);
    this._deadline = { _at: now() + timeout - delay, _sentAt: sentAt, _timeout: timeout };
    this._set(isLate ? sentAt : undefined);
    this._watch();
  }

  /**
   * Makes the connection late if its deadline has passed. After a freeze, other work may run before the timer.
   * The time of day counts too, because the monotonic clock stands still while the device sleeps.
   */
  _check(): void {
    const due = this._deadline;
    if (due && (now() >= due._at || Date.now() >= due._sentAt + due._timeout)) this._set(due._sentAt);
  }

  _stop(): void {
    clearTimeout(this._timer);
  }

  /** This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment. */
  private _quiet(): void {
    if (this._deadline) this._after(QUIET_MS, () => this._set(undefined));
    this._deadline = undefined;
  }

  private _watch(): void {
    this._stop();
    this._check();
    if (this._deadline && !this._since) this._after(Math.max(0, Math.min(this._deadline._at - now(), CHECK_MS)), () => this._watch());
  }

  private _after(ms: number, then: () => void): void {
    this._stop();
    this._timer = unref(setTimeout(then, ms));
  }

  private _set(since: number | undefined): void {
    if (since === this._since) return;
    this._since = since;
    this._changed();
  }
}
