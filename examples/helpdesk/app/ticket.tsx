// One ticket with its thread. Both go by themselves when the ticket leaves the user's teams.
import type { ReactNode } from 'react';
import { useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k, me } from './client';
import { People, usePeople } from './presence';
import { Facts, Priority } from './queue';
import { ask, State, useWaiting } from './requests';
import type { Comment, Ticket } from './rows';

export function TicketPane({ id }: { id: number }) {
  const { rows, error } = useList<Ticket>(k, `/tickets/${id}`);
  const comments = useList<Comment>(k, `/thread/${id}/*`).rows.map((row) => row.value);
  // A comment's row may come before the reply to its request, and must not be shown twice then.
  const waiting = useWaiting(id).filter(({ mid }) => !comments.some((comment) => comment.mid === mid));
  const ticket = rows[0]?.value;
  if (!ticket) return <p className="empty">{error?.code === 'forbidden' ? `#${id} is not in your teams.` : `Waiting for #${id}…`}</p>;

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
      <div className="thread scroll">
        <ol aria-label="Thread">
          {comments.map(({ id, author, text, created }) => (
            <Entry key={id} author={author} text={text}>
              <time dateTime={created}>{new Date(created).toLocaleTimeString('en', { timeStyle: 'short' })}</time>
            </Entry>
          ))}
          {waiting.map(({ mid, value, state }) => value.do === 'comment' && (
            <Entry key={mid} author={me} text={value.text}><State of={state} /></Entry>
          ))}
        </ol>
      </div>
      <form action={(form) => ask(id, { do: 'comment', text: form.get('text') as string })}>
        <input name="text" aria-label="Comment" placeholder="Write a comment" autoComplete="off" maxLength={2000} required />
        <button>Send</button>
      </form>
    </>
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
      {assigning && <State of={assigning.state} />}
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
