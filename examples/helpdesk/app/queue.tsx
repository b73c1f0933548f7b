// A team's tickets. The node sorts them, so the first page has the 30 most urgent ones.
import { useTransition, type ReactNode } from 'react';
import { useList } from 'tidewire/react';
import { k } from './client';
import { ListState } from './liststate';
import { State, useNewTickets } from './requests';
import { ticketOf, type Ticket } from './rows';

interface Props {
  team: string;
  /** The id of the open ticket, or 0. Without it, tickets cannot be opened. */
  open?: number;
  /** What a row shows at its end. */
  children: (ticket: Ticket) => ReactNode;
}

/** All components that ask for a team's queue share one list, with the pages that it has loaded. */
export function useQueue(team: string) {
  const { rows, hasMore, more, error, isLive, asOf } = useList<Ticket>(k, `/queue/${team}/*`, { limit: 30 });
  return { tickets: rows.map(ticketOf), hasMore, more, error, isLive, asOf };
}

export function Queue({ team, open, children }: Props) {
  const { tickets, hasMore, more, error, isLive, asOf } = useQueue(team);
  // A new ticket's row may come before the reply to its request, and must not be shown twice then.
  const unsent = useNewTickets(team).filter(({ value }) => !tickets.some((ticket) => ticket.id === value.id));
  const [isLoading, load] = useTransition();
  const loading = isLive ? 'Loading…' : 'Waiting for a connection…';
  return (
    <div className="scroll">
      <ListState name="The queue" of={{ error, isLive, asOf }} />
      <ol className="unsent" aria-label="Not confirmed yet" hidden={!unsent.length}>
        {unsent.map((request) => (
          <li key={request.mid} aria-current={request.value.id === open}>
            <a href={`#${request.value.id}`}>
              <b>{request.value.text}</b>
              <small>#{request.value.id} · not confirmed yet</small>
            </a>
            <State of={request} />
          </li>
        ))}
      </ol>
      <ol className="queue" aria-label={`Queue of ${team}`}>
        {tickets.map((ticket) => (
          // A ticket gets another subject when it moves in the list, so its id is the key.
          <li key={ticket.id} aria-current={ticket.id === open}>
            <Priority of={ticket} />
            <a href={open === undefined ? undefined : `#${ticket.id}`}>
              <b>{ticket.title}</b>
              <Facts of={ticket} />
            </a>
            {children(ticket)}
          </li>
        ))}
      </ol>
      {hasMore && <button className="more" onClick={() => load(more)}>{isLoading ? loading : 'Show more'}</button>}
    </div>
  );
}

export function Priority({ of: { priority } }: { of: Ticket }) {
  return <span className="priority" data-level={Math.ceil(priority / 3)} title="priority">{priority}</span>;
}

export function Facts({ of: { id, customer, due } }: { of: Ticket }) {
  const day = due && new Date(due).toLocaleDateString('en', { month: 'short', day: 'numeric' });
  return <small>#{id} · {customer} · {due ? <time dateTime={due}>due {day}</time> : 'no due date'}</small>;
}
