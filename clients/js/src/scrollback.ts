import type { Answer, Connection } from './connection.js';
import { TidewireError } from './errors.js';
import { message, type Message } from './message.js';
import { getPage } from './page.js';
import { places, position, vectorOf, type Places } from './position.js';

/**
 * The options of {@link Subscription.earlier}.
 *
 * @example
 * await s.earlier({ limit: 20, signal: AbortSignal.timeout(10_000) });
 */
export interface EarlierOptions {
  /** At most this many records, from 1 to 1,000. Default: 100. */
  limit?: number;
  /** Ends the call with the code `aborted`. The next call then asks for the same page. */
  signal?: AbortSignal;
}

/**
 * A page of the records that came before the start of a subscription.
 *
 * @example
 * const { records, hasMore } = await s.earlier({ limit: 20 });
 */
export interface Earlier<T = any> {
  /** The oldest record comes first. */
  records: Message<T>[];
  /** Another call may bring more, even if this page is short or empty. */
  hasMore: boolean;
  /** The node's search had to stop for this reason, such as `index`. It is undefined if the search was complete. */
  limited: string | undefined;
}

/** What a `Scrollback` needs of its subscription. @internal */
export interface Scrolled {
  readonly subject: string;
  readonly _link: { readonly _conn: Connection | undefined; _warn(texts: unknown, subject?: string): void };
}

type Failure = Pick<TidewireError, 'code' | 'message'>;

interface Page extends Earlier {
  _before: string;
  _warning: string | null;
}

const PAGE_ATTEMPTS = 20;
const CURSOR_LOST = ['seek', 'failover', 'unknown_epoch'];
const TOPIC_START = '[[0,0,0]]'; // A subscription with this vector gets all records, also of a topic that is created later.

const cursorOf = (at: Places): string => JSON.stringify(vectorOf(at));

function readPage(frames: string[], headers: Headers): Page {
  const before = headers.get('Tidewire-Before');
  if (!before) throw new TidewireError('unavailable', 'Tidewire-Before is missing: let proxies pass that header');
  const records = frames.map((frame) => {
    const a = JSON.parse(frame);
    return message(a, position(a.pos), frame);
  });
  const [hasMore, limited] = [headers.get('Tidewire-More') === 'true', headers.get('Tidewire-Last-Limited') ?? undefined];
  return { records, hasMore, limited, _before: cursorOf(places(JSON.parse(before))), _warning: headers.get('Tidewire-Warning') };
}

/** Loads the records before the start of one subscription, one page after the other. @internal */
export class Scrollback {
  /** A node has last said these about the records up to the cursor. */
  _hasMore: boolean | undefined;
  _limited: string | undefined;
  /** An earlier subscription has stored this cursor beside the vector from which this one resumes. */
  _restored: Places | undefined;

  private _before: string | undefined; // The next page ends at this vector.
  private _starts = 0;
  private _error: Failure | undefined;
  private _request: AbortController | undefined;
  private _isLoading = false;
  private _waiting: Set<() => void> | undefined;

  constructor(private _subscription: Scrolled) {}

  /**
   * This cursor is stored. An end with a reason keeps its positions, so that a node can give the reason again.
   * A cursor that the cluster no longer knows is stored as empty, so that the next page load begins at its vector.
   */
  get _cursor(): string | undefined {
    if (CURSOR_LOST.includes(this._limited as string)) return '[]';
    return this._hasMore === false && (!this._limited || this._before === '[]') ? TOPIC_START : this._before;
  }

  /** Handles a `subbed`. A resume keeps the cursor, because the application has the records after it. */
  _begin(at: Places, a: Answer, resumed: boolean): void {
    if (resumed && this._before) return;
    const restored = resumed && this._restored && cursorOf(this._restored);
    this._before = restored || cursorOf(at);
    this._hasMore = restored === TOPIC_START ? false : a.last_more;
    this._limited = a.last_limited;
    this._starts++;
    this._wake();
  }

  /** Gives up the running request, because its connection has ended. With `error`, the subscription has ended too. */
  _interrupt(error?: Failure): void {
    this._error ??= error;
    this._request?.abort();
    this._wake();
  }

  /** Lets the waiting calls check again whether they can go on. */
  _wake(): void {
    for (const wake of this._waiting ?? []) wake();
  }

  async _next({ limit = 100, signal }: EarlierOptions): Promise<Earlier> {
    if (!Number.isInteger(limit) || limit < 1 || limit > 1000) throw new TypeError(`limit is ${limit}: pass a whole number from 1 to 1000`);
    this._check(signal);
    while (this._isLoading || !this._before) await this._wait(signal);
    this._isLoading = true;
    const abort = (): void => this._request?.abort();
    signal?.addEventListener('abort', abort);
    try {
      return await this._search(limit, signal);
    } finally {
      signal?.removeEventListener('abort', abort);
      this._isLoading = false;
      this._wake();
    }
  }

  /** Moves the cursor only when it returns, so that a call which fails skips nothing. */
  private async _search(limit: number, signal: AbortSignal | undefined): Promise<Earlier> {
    if (this._before === TOPIC_START) this._hasMore = false;
    if (this._hasMore === false) return { records: [], hasMore: false, limited: this._limited };
    const start = this._starts;
    for (let before = this._before as string; ;) {
      const { _before: next, _warning: warning, records, hasMore, limited } = await this._load(before, limit, signal);
      if (start !== this._starts) return this._search(limit, signal); // The page's cursor belongs to the old start.
      if (records.length || !hasMore || next === before) {
        this._check(signal);
        this._before = next;
        this._hasMore = hasMore;
        this._limited = limited;
        if (warning) this._subscription._link._warn([warning], this._subscription.subject);
        return { records, hasMore, limited };
      }
      before = next;
    }
  }

  private async _load(before: string, limit: number, signal: AbortSignal | undefined): Promise<Page> {
    const { subject } = this._subscription;
    for (let attempt = 1; attempt <= PAGE_ATTEMPTS; attempt++) {
      while (!this._subscription._link._conn) await this._wait(signal);
      this._check(signal);
      const c = this._subscription._link._conn;
      const page = await getPage(c, 'history', { subject, before, limit }, (this._request = new AbortController()), readPage).catch((error: TidewireError) => error);
      this._check(signal);
      if (!c._isReady) continue; // The next connection may be another user's, who must not get this page.
      if (page instanceof TidewireError) throw page;
      if (typeof page !== 'number') return page;
      await this._wait(signal, page);
    }
    throw new TidewireError('unavailable', `the cluster cannot give the earlier records of ${subject} now: try again later`);
  }

  /** Waits for the next `_wake`, or with `ms` for that time. It rejects as soon as the call or the subscription has ended. */
  private async _wait(signal: AbortSignal | undefined, ms?: number): Promise<void> {
    this._check(signal);
    await new Promise<void>((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', end);
        this._waiting?.delete(wake);
        resolve();
      };
      const wake = (): void => void ((ms === undefined || this._error) && end());
      const timer = ms === undefined ? undefined : setTimeout(end, ms);
      signal?.addEventListener('abort', end);
      (this._waiting ??= new Set()).add(wake);
    });
    this._check(signal);
  }

  private _check(signal: AbortSignal | undefined): void {
    if (signal?.aborted) throw new TidewireError('aborted', 'aborted by its signal');
    if (this._error) throw new TidewireError(this._error.code, this._error.message);
  }
}
