// The admin's screen: who is in which team, and which team has a ticket.
import { useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k } from './client';
import { Queue } from './queue';
import { ask, State, useWaiting } from './requests';
import { AGENTS, TEAMS, type Member, type Ticket } from './rows';

export function Admin() {
  return (
    <main>
      {TEAMS.map((team) => (
        <section key={team} className="card" aria-label={team}>
          <h2 className="heading name">{team}</h2>
          <div className="toolbar">
            {AGENTS.map((user) => <Membership key={user} user={user} team={team} />)}
          </div>
          <Queue team={team}>{(ticket) => <Move ticket={ticket} />}</Queue>
        </section>
      ))}
    </main>
  );
}

function Membership({ user, team }: Member) {
  const { records, asOf } = useList<Member>(k, '/members/*');
  const isMember = records.has(`/members/${user}/${team}`);
  const waiting = useWaiting('members').find(({ value }) => 'user' in value && value.user === user && value.team === team);
  if (!asOf) return null; // An empty box would say that the user is no member.
  return (
    <label className="member">
      <input type="checkbox" checked={isMember} disabled={!!waiting} onChange={() => ask('members', { do: isMember ? 'remove' : 'add', user, team })} />
      <Avatar user={user} />
      <span className="name">{user}</span>
      {waiting && <State of={waiting} />}
    </label>
  );
}

function Move({ ticket }: { ticket: Ticket }) {
  const [waiting] = useWaiting(ticket.id);
  if (waiting) return <State of={waiting} />;
  return TEAMS.filter((team) => team !== ticket.team).map((team) => (
    <button key={team} onClick={() => ask(ticket.id, { do: 'move', team })}>Move to {team}</button>
  ));
}
