// This file tells the application of each publish that fails without leaving a trace in `pending` or `refused`.
import { TidewireError } from './errors.js';
import { newID } from './id.js';

const accountedFor = new WeakSet<object>();

/**
 * Marks the error of a publish that is not lost: it is in `refused`, stays in the store, or was taken back by the
 * application.
 *
 * @internal
 */
export function accounted(error: TidewireError): TidewireError {
  accountedFor.add(error);
  return error;
}

/** Reports lost publishes, because an application that relies on `refused` ignores their promises. @internal */
export class LostPublishes {
  private _isReporting = false;

  constructor(private _report: (error: TidewireError) => void) {}

  /** Passes on the result of a publish, and reports its error unless that is accounted for. */
  async _watch<T>(publish: () => Promise<T>, content: { mid?: string; subject: string; value: unknown }): Promise<T> {
    // A listener that publishes each error to a full outbox would otherwise be called for ever.
    const isFromListener = this._isReporting;
    try {
      return await publish();
    } catch (error) {
      if (isFromListener || accountedFor.has(error as object)) throw error;
      this._isReporting = true;
      this._report(withContent(error, content));
      this._isReporting = false;
      throw error;
    }
  }
}

function withContent(cause: unknown, content: { mid?: string; subject: string; value: unknown }): TidewireError {
  const isOurs = cause instanceof TidewireError;
  if (isOurs && cause.mid && cause.subject !== undefined) return cause;
  return new TidewireError(isOurs ? cause.code : 'bad_request', isOurs ? cause.message : String(cause), { ...content, mid: content.mid ?? newID(), cause });
}
