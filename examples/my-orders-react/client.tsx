import { indexedDBStore, subject, Tidewire } from 'tidewire';

// The page remembers who is logged in, because without a network it cannot ask.
export const login: { user: string; nodes: string[] } | null = JSON.parse(localStorage.getItem('login') ?? 'null');

/** The token function sets this before the client's next event, so that the page can tell it from a lost network. */
export let hasSessionEnded = false;

async function token(user: string): Promise<string | null> {
  const response = await fetch(`/token?user=${encodeURIComponent(user)}`, { signal: AbortSignal.timeout(30_000) });
  hasSessionEnded = response.status === 401;
  if (hasSessionEnded) return null;
  if (!response.ok) throw new Error(`no token: ${response.status}`); // the client asks again
  return response.text();
}

export const client = login && new Tidewire({
  nodes: login.nodes,
  token: () => token(login.user),
  store: indexedDBStore(),
  storeKey: login.user,
  replies: subject('order-replies', login.user),
});
