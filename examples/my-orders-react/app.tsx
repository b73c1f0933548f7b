import { StrictMode, useEffect, useState, useSyncExternalStore, useTransition, type MouseEvent } from 'react';
import { createRoot } from 'react-dom/client';
import { subject, type Tidewire } from 'tidewire';
import { useList, usePending } from 'tidewire/react';
import { cancel, nameOf, Refusals, requestSubject } from './cancellations';
import { client, hasSessionEnded, login } from './client';
import { LogIn, logOut } from './login';
import { orderOf, type Order } from './order';

function Orders({ k, user, isConnected }: { k: Tidewire; user: string; isConnected: boolean }) {
  const [search, setSearch] = useState('');
  const [problem, setProblem] = useState('');
  useEffect(() => k.on('error', ({ code, message }) => code === 'storage' && setProblem(message)), [k]);
  // A node's filter cannot ignore case. One user has few orders, so a search loads them all and compares them here.
  const start = search.trim().toLowerCase();
  const list = useList(k, `${subject('my-orders', user)}/*`, { limit: start ? undefined : 5 });
  const orders = list.rows.map(orderOf).filter(({ item }) => item.trim().toLowerCase().startsWith(start));
  const [isLoadingMore, load] = useTransition();
  const loading = isConnected ? 'loading' : 'waiting for a connection';
  const notLive = list.asOf
    ? `${isConnected ? 'stale' : 'offline'}, as of ${new Date(list.asOf).toLocaleString()}`
    : list.error ? 'not loaded' : loading;

  return (
    <>
      <p role="status">{list.isLive ? 'live' : notLive}</p>
      <p role="alert">{list.error?.message ?? problem}</p>
      <Refusals k={k} />
      <input type="search" aria-label="Item" placeholder="Item" value={search} onChange={(event) => setSearch(event.target.value)} />
      <ul aria-busy={list.isPrevious}>
        {orders.map((order) => <Row key={`${order.key} ${order.placed}`} k={k} order={order} />)}
      </ul>
      {list.isLive && !orders.length && <p>{start ? 'No order matches.' : 'No orders.'}</p>}
      {!list.isLive && start && <p>Only the orders on this device were searched.</p>}
      {list.hasMore && <button id="more" onClick={() => load(list.more)}>{isLoadingMore ? `${loading}…` : 'More'}</button>}
    </>
  );
}

function Row({ k, order }: { k: Tidewire; order: Order }) {
  const subject = requestSubject(order);
  const request = usePending(k).find((one) => one.subject === subject);
  const [isAccepted, setAccepted] = useState(false); // The shop's reply may come before its row.
  const state = isAccepted ? 'cancelled' : order.state;
  const isOpen = state !== 'cancelled' && state !== 'sent';
  // A refusal moves the list, so the second click of a double click could hit another order.
  const onCancel = async ({ detail }: MouseEvent) => {
    if (detail < 2 && await cancel(k, order)) setAccepted(true);
  };
  return (
    <li className={request && 'unsaved'}>
      <span>{nameOf(subject, order)}: {state}</span>{' '}
      {/* A request survives a reload only once it is stored. */}
      {request && <small>cancellation {request.state === 'queued' && !request.isStored ? 'saving' : request.state}</small>}
      {!request && isOpen && <button onClick={onCancel}>Cancel</button>}
    </li>
  );
}

function onConnection(changed: () => void) {
  const stops = (['live', 'connecting', 'paused'] as const).map((event) => client?.on(event, changed));
  return () => stops.forEach((stop) => stop?.());
}

function App({ k, user }: { k: Tidewire; user: string }) {
  const state = useSyncExternalStore(onConnection, () => (hasSessionEnded ? 'ended' : k.state));
  return (
    <>
      {state === 'ended' ? <LogIn /> : <Orders k={k} user={user} isConnected={state === 'live'} />}{' '}
      <button id="logout" onClick={() => logOut(k)}>Log out</button>
    </>
  );
}

void navigator.serviceWorker?.register('/worker.js');

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <h1>My orders</h1>
    {client && login ? <App k={client} user={login.user} /> : <LogIn />}
  </StrictMode>,
);
