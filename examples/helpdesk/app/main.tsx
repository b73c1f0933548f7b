import { StrictMode, useEffect, useReducer, useState, useSyncExternalStore } from 'react';
import { createRoot } from 'react-dom/client';
import { Admin } from './admin';
import { Avatar } from './avatar';
import { hasSessionEnded, k, me } from './client';
import { Desk } from './desk';
import { CountStale } from './liststate';
import { NotifyMe, unregister } from './notifications';
import { Notices } from './notices';
import { hasUnsent, send } from './requests';
import { AGENTS } from './rows';
import { clearSaved } from './saved';

const LOGGED_OUT = 'You have logged out.';
const SESSION_ENDED = 'Your session has ended. What you have written is kept until you log in again.';
const UNREGISTER_WAIT_MS = 3000;

function onConnection(changed: () => void) {
  const stops = [k.on('live', changed), k.on('connecting', changed), k.on('paused', changed)];
  return () => stops.forEach((stop) => stop());
}

function connection() {
  if (hasSessionEnded) return 'session ended';
  return k.state === 'live' ? 'live' : 'offline';
}

const Screen = me === 'admin' ? Admin : Desk;

function App() {
  const [staleLists, countStale] = useReducer((count, change: number) => count + change, 0);
  const state = useSyncExternalStore(onConnection, connection);
  const status = state === 'live' && staleLists ? 'out of date' : state;
  const [farewell, setFarewell] = useState<string>(); // It replaces all that the user has seen.
  const isLoggedIn = !farewell;
  useEffect(() => k.on('denied', ({ code }) => code === 'closed' && setFarewell(LOGGED_OUT)), []); // Another tab has logged out.
  const logOut = async () => {
    if (hasUnsent() && !confirm('Some of what you have written is not sent. Log out and delete it?')) return;
    setFarewell('Logging out…');
    // The device's tombstone needs the connected client. But no failure or delay of notifications may prevent the logout.
    const unregistered = unregister().catch(() => {});
    if (k.state === 'live') await Promise.race([unregistered, new Promise((resolve) => setTimeout(resolve, UNREGISTER_WAIT_MS))]);
    try {
      await k.logout().finally(clearSaved);
      setFarewell(LOGGED_OUT);
    } catch {
      setFarewell(`${LOGGED_OUT} This browser may still have your tickets: delete its data for this site.`);
    }
  };
  return (
    <CountStale value={countStale}>
      <header>
        <h1>Helpdesk</h1>
        {isLoggedIn && <span role="status" className={status === 'live' ? 'status live' : 'status offline'}>{status}</span>}
        {isLoggedIn && me !== 'admin' && <NotifyMe />}
        <nav aria-label="Log in as">
          {[...AGENTS, 'admin'].map((user) => (
            <a key={user} href={`?as=${user}`} aria-current={isLoggedIn && user === me}>
              <Avatar user={user} />
              <span className="name">{user}</span>
            </a>
          ))}
        </nav>
        {isLoggedIn && <button onClick={() => void logOut()}>Log out</button>}
      </header>
      {isLoggedIn && !hasSessionEnded ? <Screen /> : <p className="empty">{farewell ?? SESSION_ENDED}</p>}
      {isLoggedIn && <Notices onRetry={send} />}
    </CountStale>
  );
}

// The first click of a double click can move the next ticket's or notice's button under the pointer.
addEventListener('click', (event) => {
  if (event.detail < 2 || !(event.target as Element).closest('button, .member')) return;
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });

navigator.serviceWorker?.register('/worker.js').catch(() => {}); // A browser that blocks cookies allows no worker.
createRoot(document.getElementById('root')!).render(<StrictMode><App /></StrictMode>);
