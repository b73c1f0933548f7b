import type { TidewireError } from './errors.js';

/**
 * A key that exists while the client is connected. Its functions need no `this`.
 *
 * @example
 * const here: Hold = k.hold('/presence/1/anna', { viewing: 7 });
 * here.onChange(() => here.error && console.warn(here.error.message));
 */
export interface Hold<T = any> {
  /** The key's full subject, as lists have it. Each connection has another; undefined while no node has the key. */
  readonly subject: string | undefined;
  /** Why the cluster refuses the hold or its latest value, or why the hold has ended. A lost network is not an error. */
  readonly error: TidewireError | undefined;
  /** Replaces the value. Values that follow each other quickly may be skipped. Throws a TypeError for null. */
  readonly set: (value: T) => void;
  /** Lets go. The key is deleted, unless this client has another hold of the subject. */
  readonly close: () => void;
  /** Calls `listener` when `subject` or `error` has changed. Returns the function that ends this. */
  readonly onChange: (listener: () => void) => () => void;
}
