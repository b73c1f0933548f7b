import { now } from './clock.js';
import type { Connection } from './connection.js';
import { isIn, type Publish } from './outbox-publish.js';

const MAX_IN_FLIGHT = 16; // One subject has at most this many publishes in flight.
const MIN_WINDOW_BYTES = 2 * 1024;
const MAX_WINDOW_BYTES = 256 * 1024;
// An acknowledgement that takes longer shows that publishes queue up on the link, where pongs would wait behind them.
const QUICK_MS = 300;

/** The attempts of a connection are numbered in the order in which they are sent. */
interface Attempt {
  _number: number;
  _sentAt: number;
}

/**
 * Decides which publishes one connection sends before the earlier ones of their subject are answered. "Keep several
 * publishes in flight" in clients/README.md has the rules. A publish counts as in flight while its attempt is being
 * stored too, so that the store can write the attempts of a queue at the same time.
 *
 * @internal
 */
export class Pipeline {
  private _windowBytes = MIN_WINDOW_BYTES;
  private _isWindowFull = false; // The window has kept a publish waiting since the last acknowledgement.
  private _attempts = 0;
  // This map holds the publishes in flight, and some that no longer are. One that is being stored has no attempt yet.
  private _inFlight = new Map<Publish, Attempt | undefined>();
  // The outbox drops a queue when it is empty, so the subject's next publish is sent alone again.
  private _pipelined = new WeakSet<Publish[]>();
  private _stoppedAt = new WeakMap<Publish[], number>(); // A queue's last error came after this many attempts.

  constructor(readonly _connection: Connection) {}

  /** Returns the first publish of a queue that is not in flight, unless it must wait for an answer. */
  _next(queue: Publish[]): Publish | undefined {
    const index = queue.findIndex((p) => !this._isInFlight(p));
    const p = queue[index];
    if (!p || !isIn(p, 'queued') || !this._hasTurn(p, queue)) return undefined;
    if (!index || this._fits(p)) return p;
    this._isWindowFull = true;
    return undefined;
  }

  /** Returns whether a publish is the first of its queue, or may follow the earlier ones. */
  _hasTurn(p: Publish, queue: Publish[]): boolean {
    const index = queue.indexOf(p);
    if (index <= 0) return !index;
    // A publish that may not be retried would become uncertain if the connection broke.
    if (!this._pipelined.has(queue) || index >= MAX_IN_FLIGHT || p._entry.once) return false;
    return queue.slice(0, index).every((earlier) => this._isInFlight(earlier));
  }

  _prepare(p: Publish): void {
    this._inFlight.set(p, undefined);
  }

  _sent(p: Publish): void {
    this._inFlight.set(p, { _number: ++this._attempts, _sentAt: now() });
  }

  _answered(p: Publish, queue: Publish[], isAck: boolean): void {
    const attempt = this._inFlight.get(p);
    this._forget(p);
    if (!isAck) {
      this._pipelined.delete(queue);
      this._stoppedAt.set(queue, this._attempts);
    } else if (attempt && this._connection._hasPipelining) {
      if (attempt._number > (this._stoppedAt.get(queue) ?? 0)) this._pipelined.add(queue);
      this._resize(p._bytes, now() - attempt._sentAt);
    }
  }

  _forget(p: Publish): void {
    this._inFlight.delete(p);
  }

  private _resize(ackedBytes: number, ms: number): void {
    if (ms > QUICK_MS) this._windowBytes = Math.max(MIN_WINDOW_BYTES, this._windowBytes / 2);
    // A window that is not used says nothing about the link, so it must not grow.
    else if (this._isWindowFull) this._windowBytes = Math.min(MAX_WINDOW_BYTES, this._windowBytes + ackedBytes);
    this._isWindowFull = false;
  }

  private _fits(p: Publish): boolean {
    let bytes = p._bytes;
    for (const other of this._inFlight.keys()) {
      if (bytes > this._windowBytes) break;
      if (this._isInFlight(other)) bytes += other._bytes;
    }
    return bytes <= this._windowBytes;
  }

  private _isInFlight(p: Publish): boolean {
    return p._connection === this._connection && isIn(p, 'preparing', 'sent');
  }
}
