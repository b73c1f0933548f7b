// Who is online, and which ticket they have open.
import { parseSubject, subject } from 'tidewire';
import { useHold, useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k, me } from './client';

interface Here {
  viewing: number;
}

/** Tells a team that this user is there, for as long as the component and the connection last. */
export function useHere(team: string, viewing: number) {
  useHold<Here>(k, subject('presence', `${team}/${me}`), { viewing });
}

/** Returns the team's other members who are online, and those of them who view a ticket. */
export function usePeople(team: string) {
  // Without a connection nobody knows who is there, so the list is not stored, and counts only while it is live.
  const { rows, isLive } = useList<Here>(k, `/presence/${team}/*`, { store: false });
  const others = (holds: typeof rows) => {
    // The name comes from the key, which the node has checked. Each tab of a user has a key.
    const users = new Set(holds.map((hold) => String(parseSubject(hold.subject).key).split('/')[1]));
    return isLive ? [...users].filter((user) => user !== me) : [];
  };
  return {
    online: others(rows),
    // Any member can hold any value, also null.
    viewing: (ticket: number) => others(rows.filter((hold) => hold.value?.viewing === ticket)),
  };
}

export function People({ users, label }: { users: string[]; label?: string }) {
  return users.length > 0 && (
    <span className="people">
      {label}
      {users.map((user) => <Avatar key={user} user={user} />)}
    </span>
  );
}
