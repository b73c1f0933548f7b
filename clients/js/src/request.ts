import type { TidewireError } from './errors.js';
import type { Message } from './message.js';
import type { Shape } from './mistakes.js';
import { PUBLISH_OPTIONS, type Pending, type PublishOptions } from './publish.js';

/**
 * The options of a request.
 *
 * @example
 * await k.request('/commands/7', { do: 'assign' }, { expiresMs: 3_600_000, replyMs: 60_000 });
 */
export interface RequestOptions extends Omit<PublishOptions, 'edits'> {
  /**
   * How long to wait for the reply once the request is acknowledged, also across reloads. Then it fails with `uncertain`.
   * Default: a day.
   */
  replyMs?: number;
  /**
   * The message id of an earlier request on which this one depends. This one is sent when that one has its reply or has
   * failed, also across reloads. It is then retried for four seconds if it is `forbidden`, because the row that permits it
   * may reach the node after the reply.
   */
  after?: string;
}

/** @internal */
export const REQUEST_OPTIONS: Shape<RequestOptions> = { ...PUBLISH_OPTIONS, replyMs: 'number', after: 'string' };

/**
 * The end of a request from before a reload: its reply, or why there is none.
 *
 * @example
 * k.on('reply', ({ request, reply, error }: Reply) => toast(request.value.do, reply?.value ?? error?.message));
 */
export interface Reply<T = any> {
  readonly request: Pending;
  readonly reply?: Message<T>;
  /** The request is in {@link Tidewire.refused} too. */
  readonly error?: TidewireError;
}
