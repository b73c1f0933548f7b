// The time is counted in steps, so that a frozen tab or a device that has slept does not blame the store.
const TIMEOUT_MS = 5000;
const STEP_MS = 250;

/**
 * Tells a store that hangs from one that has much to do: the latter keeps answering its oldest call.
 *
 * @internal
 */
export class StoreWatchdog {
  private _calls = new Set<object>(); // without an answer, the oldest first
  private _progress = 0; // how often the oldest has got its answer

  constructor(private _timeoutError: () => Error) {}

  /** Makes a call of the store. A write is never given up, because the next one of its key must not overtake it. */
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

  /** Waits for a job, until the store has made no progress for five seconds. */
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
