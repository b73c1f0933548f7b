// One ticket with its thread. Both go by themselves when the ticket leaves the user's teams.
import type { ReactNode } from 'react';
import type { Pending } from 'tidewire';
import { useList } from 'tidewire/react';
import { Avatar } from './avatar';
import { k, me } from './client';
import { useReceipt } from './notifications';
import { People, usePeople } from './presence';
import { Facts, Priority } from './queue';
import { ask, State, useCreating, useWaiting } from './requests';
import type { Command, Comment, Ticket } from './rows';

export function TicketPane({ id }: { id: number }) {
  const creating = useCreating(id);
  return creating ? <Draft id={id} creating={creating} /> : <Existing id={id} />;
}

/** Creates a ticket and opens it. The app chooses its number, so that this works without a network. */
export function NewTicket({ team }: { team: string }) {
  const create = (form: FormData) => {
    const id = 10_000 + Math.floor(Math.random() * 1e9);
    ask(`new/${team}`, { do: 'create', id, text: form.get('title') as string });
    location.hash = String(id);
  };
  return (
    <form action={create}>
      <input name="title" aria-label="New ticket" placeholder="Title of a new ticket" autoComplete="off" maxLength={100} required />
      <button>Create</button>
    </form>
  );
}

// No rule allows anything for this ticket yet. So it opens no lists, and its comments wait for the reply.
function Draft({ id, creating }: { id: number; creating: Pending<Command> }) {
  const waiting = useWaiting(id);
  return (
    <>
      <div className="heading">
        <h2>{creating.value.do === 'create' && creating.value.text}</h2>
        <State of={creating.state} />
      </div>
      <Thread id={id} comments={[]} waiting={waiting} after={creating.mid} />
    </>
  );
}

function Existing({ id }: { id: number }) {
  const { rows, error } = useList<Ticket>(k, `/tickets/${id}`);
  const comments = useList<Comment>(k, `/thread/${id}/*`).rows.map((row) => row.value);
  // A comment's row may come before the reply to its request, and must not be shown twice then.
  const waiting = useWaiting(id).filter(({ mid }) => !comments.some((comment) => comment.mid === mid));
  const ticket = rows[0]?.value;
  useReceipt(id, ticket && comments.at(-1)?.id);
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
      <Thread id={id} comments={comments} waiting={waiting} />
    </>
  );
}

function Thread({ id, comments, waiting, after }: { id: number; comments: Comment[]; waiting: Pending<Command>[]; after?: string }) {
  return (
    <>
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
      <form action={(form) => ask(id, { do: 'comment', text: form.get('text') as string }, after)}>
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
