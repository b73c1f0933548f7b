import { now } from './clock.js';

const MOST = 64;
const DOUBLES_AFTER_MS = 30_000;
const BURST_MS = 1000; // Refusals within this time were on their way when the number was halved.

/**
 * Says how many replies may be watched at a time. A node does not tell the user's quota of subscriptions, which the
 * application and other devices use too. So the number halves at a refusal, and doubles again while there is none.
 *
 * @internal
 */
export class WatchLimit {
  private _reduced = MOST;
  private _refusedAt = -Infinity;
  private _burstUntil = -Infinity;

  get _size(): number {
    return Math.min(MOST, this._reduced * 2 ** Math.floor(Math.max(0, now() - this._refusedAt) / DOUBLES_AFTER_MS));
  }

  /** Notes a refusal while requests use so many subscriptions. Returns true if they have none to give up. */
  _reduce(used: number): boolean {
    if (!used || now() < this._burstUntil) return false;
    this._reduced = Math.max(1, Math.floor(used / 2));
    this._refusedAt = now();
    if (used > 1) this._burstUntil = now() + BURST_MS;
    return used === 1;
  }
}
