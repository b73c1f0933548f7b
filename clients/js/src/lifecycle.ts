import { now, type Timer } from './clock.js';

/**
 * Keeps a client connected until it is released: see {@link Tidewire.keepConnected}.
 *
 * @example
 * const handle = k.keepConnected();
 * await k.publish('/orders/42', order).finally(() => handle.release());
 */
export interface KeepConnected {
  /**
   * Gives the handle back. If it was the last one, the client pauses shortly after. Resolves when that pause has ended,
   * or as soon as it is clear that there will be none. It never rejects, and a second call does nothing more.
   */
  release(): Promise<void>;
}

/** A `Lifecycle` decides, and the client acts through these methods. @internal */
export interface LifecycleHost {
  /** Returns whether publishes wait that a pause should send first. */
  _hasUnsent(): boolean;
  /** Saves lists and vectors, because the app may be about to end. */
  _save(): void;
  /** Begins to send the waiting publishes for a pause. */
  _drain(): void;
  /** Closes all connections. */
  _disconnect(): void;
}

/**
 * These states say whether the client should be connected, not whether it is.
 *
 * | from | to | when |
 * | --- | --- | --- |
 * | `active` | `idle` | the last handle is released, and no page keeps the client connected |
 * | `active`, `idle` | `draining` | `pause` is called, `idle` has lasted 700 ms, or the page has been hidden for `hiddenMs`; never while a handle is held |
 * | `draining` | `paused` | nothing is left to send, it cannot be sent, or five seconds have passed |
 * | `idle`, `draining`, `paused` | `active` | `resume` is called, a handle is taken, or the page is shown |
 * | any | `closed` | the client ends |
 */
type LifecycleState = 'active' | 'idle' | 'draining' | 'paused' | 'closed';

const IDLE_MS = 700; // The next screen takes its handle within this time, so the connection outlives a change of screens.
const DRAIN_MS = 5000; // A pause waits this long for publishes. Phones give an app in the background little more.
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/**
 * Decides when a client pauses, from its handles, the calls of `pause` and `resume`, and the visibility of its page.
 *
 * @internal
 */
export class Lifecycle {
  /**
   * React Native on Android fires no timer while the app is in the background, not even one of 0 ms, unless a headless
   * task runs. There `idle` lasts only for a microtask, and the client drives `draining` with the events of sockets.
   */
  readonly _timersMayStop = globalThis.navigator?.product === 'ReactNative';

  private _state: LifecycleState = 'active';
  private _handles = 0;
  private _page: 'none' | 'shown' | 'hidden' | 'expired' = 'none'; // A page has expired once it was hidden for `hiddenMs`.
  private _pageTimer: Timer;
  private _stateTimer: Timer; // This timer ends `idle` or `draining`.
  private _enteredAt = 0;
  private _settled = Promise.resolve(); // This promise is pending while the state is `idle` or `draining`.
  private _settle: (() => void) | undefined;

  constructor(private _host: LifecycleHost, private _hiddenMs: number) {}

  get _isDraining(): boolean {
    return this._state === 'draining';
  }

  /** Takes a handle. The caller must connect if the client was paused. */
  _keep(): KeepConnected {
    let released: Promise<void> | undefined;
    this._handles++;
    this._resume();
    return { release: () => (released ??= this._release()) };
  }

  /** Resolves when the pause has ended, or will not happen. */
  _pause(): Promise<void> {
    if (this._handles) this._host._save();
    if (this._handles || (this._state !== 'active' && this._state !== 'idle')) return this._settled;
    this._enter('draining');
    const settled = this._settled;
    this._stateTimer = setTimeout(() => this._endDrain(), DRAIN_MS);
    if (this._host._hasUnsent()) this._host._drain();
    else this._endDrain();
    return settled;
  }

  /** Ends or cancels a pause. The caller must connect. */
  _resume(): void {
    if (this._state !== 'closed') this._enter('active');
  }

  /** Ends `draining` if its work is done. It also reads the clock, because the timer may have been stopped. */
  _checkDrain(): void {
    if (this._isDraining && (!this._host._hasUnsent() || now() - this._enteredAt >= DRAIN_MS)) this._endDrain();
  }

  _endDrain(): void {
    if (!this._isDraining) return;
    this._enter('paused');
    this._host._disconnect();
  }

  _pageShown(): void {
    clearTimeout(this._pageTimer);
    this._page = 'shown';
  }

  _pageHidden(): void {
    this._host._save();
    clearTimeout(this._pageTimer);
    this._page = 'hidden';
    if (this._hiddenMs === Infinity) return;
    this._pageTimer = setTimeout(() => {
      if (this._host._hasUnsent()) return this._pageHidden();
      this._page = 'expired';
      void this._pause();
    }, Math.min(this._hiddenMs, LONGEST_TIMER_MS));
  }

  _close(): void {
    clearTimeout(this._pageTimer);
    this._enter('closed');
  }

  private _release(): Promise<void> {
    this._handles--;
    if (this._handles || this._state !== 'active' || this._page === 'shown' || this._page === 'hidden') return this._settled;
    this._enter('idle');
    if (this._timersMayStop) queueMicrotask(() => this._endIdle());
    else this._stateTimer = setTimeout(() => this._endIdle(), IDLE_MS);
    return this._settled;
  }

  private _endIdle(): void {
    if (this._state !== 'idle') return;
    if (this._page === 'none' || !this._host._hasUnsent()) return void this._pause();
    // A hidden page stays connected while a publish waits, because no other tab sends it as long as this one is open.
    this._resume();
    this._pageHidden();
  }

  private _enter(state: LifecycleState): void {
    clearTimeout(this._stateTimer);
    this._state = state;
    this._enteredAt = now();
    if (state !== 'idle' && state !== 'draining') {
      this._settle?.();
      this._settle = undefined;
    } else if (!this._settle) this._settled = new Promise((resolve) => (this._settle = resolve));
  }
}
