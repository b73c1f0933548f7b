// An agent's screen: their teams, the queue of one team, and one ticket.
import { Fragment, useEffect, useMemo, useRef, useSyncExternalStore } from 'react';
import { subject } from 'tidewire';
import { useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k, me } from './client';
import { ListState } from './liststate';
import { People, useHere, usePeople } from './presence';
import { Queue } from './queue';
import { textOf, type Member } from './rows';
import { NewTicket, TicketPane } from './ticket';

export function Desk() {
  const { teams, members } = useTeams();
  const [chosen, choose] = useChosenTeam();
  const team = teams.includes(chosen) ? chosen : teams[0];
  const open = useOpenTicket();
  return (
    <main className={open ? 'desk open' : 'desk'}>
      <section className="card">
        <div className="tabs">
          {teams.map((name) => <TeamTab key={name} team={name} viewing={open} isCurrent={name === team} onClick={() => choose(name)} />)}
        </div>
        {/* The key keeps one team's scroll position from the next team. */}
        {team && (
          <Fragment key={team}>
            <TeamQueue team={team} open={open} />
            <NewTicket team={team} />
          </Fragment>
        )}
        {!team && <ListState name="The list of your teams" of={members} />}
        {!team && members.asOf && <p className="empty">You are in no team. The admin can add you to one.</p>}
      </section>
      <section className="card ticket" aria-label="Ticket">
        <a className="back" href="#">‹ Queue</a>
        {open ? <TicketPane key={open} id={open} team={team} /> : <p className="empty">Choose a ticket.</p>}
      </section>
    </main>
  );
}

// The same rows of members that give the permissions tell the app what to show.
function useTeams() {
  const members = useList<Member>(k, `${subject('members', me)}/*`);
  const { rows } = members;
  const teams = useMemo(() => rows.map((row) => textOf(row.value?.team)).filter(Boolean), [rows]);
  const before = useRef(teams);
  useEffect(() => {
    // A refusal deletes the lists that are open. Those that were open earlier are on the device too.
    for (const lost of before.current.filter((team) => !teams.includes(team))) {
      for (const pattern of [`/queue/${lost}/*`, '/tickets/*', '/thread/*']) k.list(pattern).forget().catch(console.error);
    }
    // Refused lists would ask again within 30 seconds. With a new team it is worth asking now.
    if (teams.some((team) => !before.current.includes(team))) k.resume();
    before.current = teams;
  }, [teams]);
  return { teams, members };
}

// The address has the chosen team, so it stays chosen over a reload.
function useChosenTeam() {
  const team = useSyncExternalStore(onAddressChange, () => new URLSearchParams(location.search).get('team') ?? '');
  const choose = (name: string) => {
    history.replaceState(null, '', `?${new URLSearchParams({ as: me, team: name })}${location.hash}`);
    dispatchEvent(new PopStateEvent('popstate')); // replaceState itself tells no listener.
  };
  return [team, choose] as const;
}

// The address has the open ticket, as in #1042, so it stays open over a reload.
function useOpenTicket(): number {
  return useSyncExternalStore(onAddressChange, () => Number(location.hash.slice(1)) || 0);
}

function onAddressChange(changed: () => void) {
  addEventListener('popstate', changed);
  return () => removeEventListener('popstate', changed);
}

function TeamTab({ team, viewing, isCurrent, onClick }: { team: string; viewing: number; isCurrent: boolean; onClick: () => void }) {
  useHere(team, viewing);
  return (
    <button aria-current={isCurrent} onClick={onClick}>
      <span className="name">{team}</span>
      <People users={usePeople(team).online} />
    </button>
  );
}

function TeamQueue({ team, open }: { team: string; open: number }) {
  const people = usePeople(team);
  return (
    <Queue team={team} open={open}>
      {(ticket) => (
        <>
          <People users={people.viewing(ticket.id)} label="viewing" />
          {ticket.assignee ? <Avatar user={ticket.assignee} /> : <span className="avatar nobody" title="not assigned" />}
        </>
      )}
    </Queue>
  );
}
