// One ticket with its thread. Both go by themselves when the ticket leaves the user's teams.
import { useEffect, useState, type ReactNode } from 'react';
import type { Pending } from 'tidewire';
import { useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k, me } from './client';
import { TextForm } from './form';
import { ListState } from './liststate';
import { useReceipt } from './notifications';
import { People, usePeople } from './presence';
import { Facts, Priority, useQueue } from './queue';
import { ask, State, useCreating, useWaiting } from './requests';
import { commentOf, dateAndTime, ticketOf, type Command, type Comment, type Ticket } from './rows';

const RETRY_MS = 1000;
const MAX_RETRIES = 10;

/** `team` is the team whose queue is shown, if the user has one. */
export function TicketPane({ id, team }: { id: number; team?: string }) {
  const creating = useCreating(id);
  // Comments need `after` even when the reply has come, because the ticket's row may reach the node later.
  const [after, setAfter] = useState<string>();
  if (creating && creating.mid !== after) setAfter(creating.mid);
  const comment = (text: string, mid: string) => ask(id, { do: 'comment', text }, { mid, after });
  // The form is outside the part that changes, so that it keeps the focus when the ticket is created.
  return (
    <>
      {creating && <Draft id={id} creating={creating} />}
      {!creating && (team ? <BesideQueue id={id} team={team} /> : <Existing id={id} />)}
      <TextForm name={String(id)} label="Comment" placeholder="Write a comment" limit={2000} button="Send" onSend={comment} />
    </>
  );
}

/** Creates a ticket and opens it. The app chooses its number, so that this works without a network. */
export function NewTicket({ team }: { team: string }) {
  const create = (text: string, mid: string) => {
    const id = 10_000 + parseInt(mid.slice(0, 7), 16); // It comes from the random message id, so a retry has the same.
    ask(`new/${team}`, { do: 'create', id, text }, { mid });
    location.hash = String(id);
  };
  return <TextForm name={`new/${team}`} label="New ticket" placeholder="Title of a new ticket" limit={100} button="Create" onSend={create} />;
}

// No rule allows anything for this ticket yet. So it opens no lists, and its comments wait for the reply.
function Draft({ id, creating }: { id: number; creating: Pending<Command> }) {
  const waiting = useWaiting(id);
  return (
    <>
      <div className="heading">
        <h2>{creating.value.do === 'create' && creating.value.text}</h2>
        <State of={creating} />
      </div>
      <Thread comments={[]} waiting={waiting} />
    </>
  );
}

// The queue may have a ticket whose own list is not loaded yet, or was refused before the ticket came back.
function BesideQueue({ id, team }: { id: number; team: string }) {
  const { tickets, isLive } = useQueue(team);
  const queued = tickets.find((ticket) => ticket.id === id);
  return <Existing id={id} queued={queued} isAllowed={isLive && !!queued} />;
}

function Existing({ id, queued, isAllowed }: { id: number; queued?: Ticket; isAllowed?: boolean }) {
  const { rows, error } = useList<Ticket>(k, `/tickets/${id}`);
  const thread = useList<Comment>(k, `/thread/${id}/*`);
  const comments = thread.rows.map(commentOf);
  // A comment's row may come before the reply to its request, and must not be shown twice then.
  const waiting = useWaiting(id).filter(({ mid }) => !comments.some((comment) => comment.mid === mid));
  const isRefused = error?.code === 'forbidden' || thread.error?.code === 'forbidden';
  useRetries(isRefused && !!isAllowed);
  const standIn = isRefused ? undefined : queued;
  const ticket = rows[0] ? ticketOf(rows[0]) : standIn;
  useReceipt(id, ticket && comments.at(-1)?.id);
  if (!ticket && isRefused && !isAllowed) return <p className="empty forbidden">#{id} is not in your teams.</p>;
  if (!ticket) {
    return (
      <>
        <p className="empty">{(!isRefused && error?.message) || `Waiting for #${id}…`}</p>
        <Thread comments={[]} waiting={waiting} />
      </>
    );
  }

  return (
    <>
      <div className="heading">
        <Priority of={ticket} />
        <div>
          <h2>{ticket.title}</h2>
          <Facts of={ticket} />
        </div>
      </div>
      <Toolbar ticket={ticket} />
      <ListState name="The thread" of={thread} />
      <Thread comments={comments} waiting={waiting} />
    </>
  );
}

// Refused lists would ask again within 30 seconds. One call is too few, because the queue can be ahead of the rules.
// The calls are limited, because a thread may stay forbidden although the queue lists its ticket.
function useRetries(isWanted: boolean) {
  useEffect(() => {
    if (!isWanted) return;
    let retries = 0;
    const timer = setInterval(() => {
      if (++retries === MAX_RETRIES) clearInterval(timer);
      k.resume();
    }, RETRY_MS);
    return () => clearInterval(timer);
  }, [isWanted]);
}

function Thread({ comments, waiting }: { comments: Comment[]; waiting: Pending<Command>[] }) {
  return (
    <div className="thread scroll">
      <ol aria-label="Thread">
        {comments.map(({ id, author, text, created }) => (
          <Entry key={id} author={author} text={text}>
            <time dateTime={created}>{dateAndTime(created)}</time>
          </Entry>
        ))}
        {waiting.map((request) => request.value.do === 'comment' && (
          <Entry key={request.mid} author={me} text={request.value.text}><State of={request} /></Entry>
        ))}
      </ol>
    </div>
  );
}

function Toolbar({ ticket }: { ticket: Ticket }) {
  const assigning = useWaiting(ticket.id).find(({ value }) => value.do === 'assign');
  const viewers = usePeople(ticket.team).viewing(ticket.id);
  return (
    <div className="toolbar">
      {ticket.assignee
        ? <span className="assignee"><Avatar user={ticket.assignee} /> Assigned to <b className="name">{ticket.assignee}</b></span>
        : <button className="primary" disabled={!!assigning} onClick={() => ask(ticket.id, { do: 'assign' })}>Assign to me</button>}
      {assigning && <State of={assigning} />}
      <People users={viewers} label="also viewing" />
    </div>
  );
}

function Entry({ author, text, children }: { author: string; text: string; children: ReactNode }) {
  return (
    <li>
      <Avatar user={author} />
      <div>
        <b className="name">{author}</b> {children}
        <p>{text}</p>
      </div>
    </li>
  );
}
