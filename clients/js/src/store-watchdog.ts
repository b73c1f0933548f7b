// The timeout is counted in timer steps and not by the clock, so that it does not expire while a tab is frozen or the
// device sleeps.
const TIMEOUT_MS = 5000;
const STEP_MS = 250;

/**
 * Times out calls to a store that hangs. A store that is only busy keeps completing its oldest call, and each such
 * completion restarts the timeout.
 *
 * @internal
 */
export class StoreWatchdog {
  private _calls = new Set<object>(); // These calls are pending, the oldest first.
  private _progress = 0; // This counter rises whenever the oldest pending call completes.

  constructor(private _timeoutError: () => Error) {}

  /**
   * Calls the store. Only a read times out here: a write must be awaited to its end, or the next write to its key could
   * overtake it.
   */
  async _call<T>(f: () => T | Promise<T>, isRead = false): Promise<T> {
    const call = {};
    this._calls.add(call);
    try {
      const answer = Promise.resolve(f()).finally(() => {
        const [oldest] = this._calls;
        if (oldest === call) this._progress++;
      });
      return await (isRead ? this._withTimeout(answer) : answer);
    } finally {
      this._calls.delete(call);
    }
  }

  /** Waits for a job, and rejects if the store makes no progress for five seconds. */
  _withTimeout<T>(job: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      let progress = this._progress;
      let stalledMs = 0;
      const step = (): void => {
        stalledMs = progress === this._progress ? stalledMs + STEP_MS : 0;
        progress = this._progress;
        if (stalledMs < TIMEOUT_MS) timer = setTimeout(step, STEP_MS);
        else reject(this._timeoutError());
      };
      let timer = setTimeout(step, STEP_MS);
      void job.then(resolve, reject).then(() => clearTimeout(timer));
    });
  }
}
