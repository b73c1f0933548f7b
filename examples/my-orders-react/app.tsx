import { StrictMode, useCallback, useEffect, useOptimistic, useState, useSyncExternalStore, startTransition } from 'react';
import { createRoot } from 'react-dom/client';
import { filter, indexedDBStore, subject, Tidewire, type TidewireError } from 'tidewire';
import { useList, usePending, useRefused } from 'tidewire/react';

interface Order { item: string; state: string }
interface Login { user: string; nodes: string[] }

const DAY_MS = 86_400_000; // a cancellation that has waited for longer is handed back

function Orders({ k, user }: { k: Tidewire; user: string }) {
  const [search, setSearch] = useState('');
  const [problem, setProblem] = useState('');
  const report = useCallback((error: TidewireError) => {
    if (!k.refused.some(({ mid }) => mid === error.mid)) setProblem(error.message);
  }, [k]);
  const list = useList<Order>(k, `${subject('orders', user)}/*`, { filter: filter({ item: { startsWith: search } }), order: '-key', limit: 5 });

  // An order shows its new state at once: until the list has it, or after a reload while it waits in the outbox.
  const [changed, change] = useOptimistic<Record<string, Order>, Record<string, Order>>({}, (all, one) => ({ ...all, ...one }));
  const unsaved: Record<string, Order | undefined> = { ...Object.fromEntries(usePending(k).map((p) => [p.subject, p.value])), ...changed };
  const cancel = (subject: string, order: Order) => startTransition(async () => {
    const cancelled = { ...order, state: 'cancelled' };
    change({ [subject]: cancelled });
    await list.publish(subject, cancelled, { expiresMs: DAY_MS }).catch(report);
  });
  useEffect(() => k.on('error', report), [k, report]);

  const onConnection = useCallback((changed: () => void) => {
    const stops = (['live', 'connecting', 'paused'] as const).map((event) => k.on(event, changed));
    return () => stops.forEach((stop) => stop());
  }, [k]);
  const isConnected = useSyncExternalStore(onConnection, () => k.state === 'live');

  return (
    <>
      <p role="status">{list.isLive ? 'live' : list.asOf ? `${isConnected ? 'stale' : 'offline'}, as of ${new Date(list.asOf).toLocaleTimeString()}` : 'loading'}</p>
      <p role="alert">{list.error?.message ?? problem}</p>
      <Refusals k={k} />
      <input type="search" aria-label="Item" placeholder="Item" value={search} onChange={(event) => setSearch(event.target.value)} />
      <ul aria-busy={list.isPrevious}>
        {list.rows.map(({ subject, value }) => {
          const order = unsaved[subject] ?? value;
          return (
            <li key={subject} className={unsaved[subject] && 'unsaved'}>
              <span>{order.item}: {order.state}</span> {order.state !== 'cancelled' && <button onClick={() => cancel(subject, order)}>Cancel</button>}
            </li>
          );
        })}
      </ul>
      {list.hasMore && <button id="more" onClick={list.more}>More</button>}
    </>
  );
}

// What was refused or has expired stays, also over a reload, until the user has seen it.
function Refusals({ k }: { k: Tidewire }) {
  return useRefused(k).map(({ mid, value, error }) => (
    <p key={mid} className="refused" role="alert">
      {value.item} {error.code === 'uncertain' ? 'may not be' : 'was not'} {value.state}: {error.message} <button onClick={() => k.dismiss(mid)}>OK</button>
    </p>
  ));
}

async function token(user: string): Promise<string | null> {
  const response = await fetch(`/token?user=${encodeURIComponent(user)}`, { signal: AbortSignal.timeout(30_000) });
  if (response.status === 401) return null;
  if (!response.ok) throw new Error(`no token: ${response.status}`); // the client asks again
  return response.text();
}

async function logIn(form: FormData) {
  const response = await fetch('/login', { method: 'POST', body: String(form.get('user')) });
  localStorage.setItem('login', await response.text());
  location.reload();
}

async function logOut(k: Tidewire) {
  await k.logout();
  localStorage.removeItem('login');
  await fetch('/logout', { method: 'POST' }).catch(() => {}); // without a network the session expires by itself
  location.reload();
}

// The page remembers who is logged in, because without a network it cannot ask.
const login: Login | null = JSON.parse(localStorage.getItem('login') ?? 'null');
const k = login && new Tidewire({ nodes: login.nodes, token: () => token(login.user), store: indexedDBStore(), storeKey: login.user });
void navigator.serviceWorker?.register('/worker.js');

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <h1>My orders</h1>
    {k ? <><Orders k={k} user={login.user} /> <button id="logout" onClick={() => logOut(k)}>Log out</button></>
      : <form action={logIn}><input name="user" aria-label="Name" placeholder="anna" required /> <button>Log in</button></form>}
  </StrictMode>,
);
