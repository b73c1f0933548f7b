import { StrictMode, useState, useSyncExternalStore } from 'react';
import { createRoot } from 'react-dom/client';
import { Admin } from './admin';
import { Avatar } from './avatar';
import { k, me } from './client';
import { Desk } from './desk';
import { NotifyMe, unregister } from './notifications';
import { Notices, show } from './requests';
import { AGENTS } from './rows';

function onConnection(changed: () => void) {
  const stops = [k.on('live', changed), k.on('connecting', changed), k.on('paused', changed)];
  return () => stops.forEach((stop) => stop());
}

const Screen = me === 'admin' ? Admin : Desk;

function App() {
  const status = useSyncExternalStore(onConnection, () => (k.state === 'live' ? 'live' : 'offline'));
  const [isLoggedIn, setLoggedIn] = useState(true);
  const logOut = async () => {
    await unregister();
    await k.logout();
    setLoggedIn(false);
  };
  return (
    <>
      <header>
        <h1>Helpdesk</h1>
        {isLoggedIn && <span role="status" className={`status ${status}`}>{status}</span>}
        {isLoggedIn && me !== 'admin' && <NotifyMe />}
        <nav aria-label="Log in as">
          {[...AGENTS, 'admin'].map((user) => (
            <a key={user} href={`?as=${user}`} aria-current={user === me}>
              <Avatar user={user} />
              <span className="name">{user}</span>
            </a>
          ))}
        </nav>
        {isLoggedIn && <button onClick={() => void logOut().catch((error: Error) => show({ refused: error.message }))}>Log out</button>}
      </header>
      {isLoggedIn ? <Screen /> : <p className="empty">You have logged out.</p>}
      <Notices />
    </>
  );
}

void navigator.serviceWorker?.register('/worker.js');
createRoot(document.getElementById('root')!).render(<StrictMode><App /></StrictMode>);
