import { errorOf, retryMs, type Answer, type Connection } from './connection.js';
import { TidewireError } from './errors.js';
import { places, type Places } from './position.js';
import { newest, type Newest } from './table.js';

/** A page of a state, or how long to wait before asking again. @internal */
export type Page = { _records: Newest[]; _next: string | undefined; _at: Places } | number;

type Query = Record<string, string | number | undefined>;

const REQUEST_TIMEOUT_MS = 60_000;

/** Returns the texts of the objects in a JSON array. Parsing the array would round large numbers in the values. */
function framesOf(array: string): string[] {
  const frames: string[] = [];
  let depth = 0;
  let from = 0;
  let quoted = false;
  for (const { 0: token, index } of array.matchAll(/\\.|["{}]/gs)) {
    if (token === '"') quoted = !quoted;
    else if (quoted) continue;
    else if (token === '{') from = depth++ ? from : index;
    else if (!--depth) frames.push(array.slice(from, index + 1));
  }
  if (!/^\[.*\]\s*$/s.test(array) || depth) throw new TypeError('not a JSON array');
  return frames;
}

/** Loads a page with `GET /state`. @internal */
export function fetchPage(c: Connection, query: Query, stop: AbortController): Promise<Page> {
  return getPage(c, 'state', query, stop, (frames, headers) => (
    { _records: frames.map(newest), _next: headers.get('Tidewire-Next') ?? undefined, _at: places(JSON.parse(headers.get('Tidewire-Vector') as string)) }
  ));
}

/**
 * Gets records from the address of a connection and with its token, and returns what `read` makes of them. A number
 * says how long to wait before asking again.
 *
 * @internal
 */
export async function getPage<T>(c: Connection, route: string, query: Query, stop: AbortController, read: (frames: string[], headers: Headers) => T): Promise<T | number> {
  const url = c._url.replace(/^ws/, 'http').replace(/[^/]*$/, route);
  const params = Object.entries(query).filter(([, v]) => v).map(([name, v]) => `${name}=${encodeURIComponent(v as string)}`);
  const timer = setTimeout(() => stop.abort(), REQUEST_TIMEOUT_MS);
  try {
    const response = await fetch(`${url}?${params.join('&')}`, { signal: stop.signal, headers: c._token ? { Authorization: `Bearer ${c._token}` } : {} });
    const text = await response.text();
    if (response.ok) return read(framesOf(text), response.headers);
    if (!text.startsWith('{"op":"error"')) throw new Error(`status ${response.status}`);
    const a = JSON.parse(text) as Answer;
    if (retryMs(a)) return retryMs(a);
    throw errorOf(a);
  } catch (cause) {
    throw cause instanceof TidewireError ? cause : new TidewireError('unavailable', `cannot load a page from ${url}: ${String(cause)}`, { cause });
  } finally {
    clearTimeout(timer);
  }
}
