import { indexedDBStore, subject, Tidewire } from 'tidewire';

// The address says who is logged in, so that you can be two agents in two windows.
export const me = new URLSearchParams(location.search).get('as') ?? 'anna';

/** The token function sets this before the client's next event, so that the page can tell it from a lost network. */
export let hasSessionEnded = false;

async function token(): Promise<string | null> {
  const response = await fetch(`/token?user=${encodeURIComponent(me)}`, { signal: AbortSignal.timeout(30_000) });
  hasSessionEnded = response.status === 401;
  if (hasSessionEnded) return null;
  if (!response.ok) throw new Error(`no token: ${response.status}`); // the client asks again
  return response.text();
}

export const k = new Tidewire({
  nodes: [`${location.origin}/live/`],
  token,
  store: indexedDBStore(),
  storeKey: me,
  replies: subject('replies', me),
});
