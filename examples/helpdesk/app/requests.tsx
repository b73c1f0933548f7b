// The app changes no row. It asks the backend, and notices.tsx shows the answer.
import { subject, type Pending, type Reply, type RequestOptions, type TidewireError } from 'tidewire';
import { usePending } from 'tidewire/react';
import { k } from './client';
import { dropDraft } from './form';
import { show, showFailure } from './notices';
import { describe, isRequest, type Answer, type Asked, type Command } from './rows';
import { saved } from './saved';

/**
 * Sends a request about a ticket, a new ticket of a team, or the members. It waits for the network, also over a reload,
 * and for the reply to the request with the message id `after`.
 */
export function ask(about: number | `new/${string}` | 'members', command: Command, options: RequestOptions = {}) {
  send(subject('commands', about), command, options);
}

/** Sends a request. With the `mid` of a failed one it is a retry, which the backend applies only once. */
export function send(to: string, command: Command, { mid = crypto.randomUUID(), after }: RequestOptions) {
  if (k.pending.some((request) => request.mid === mid)) return;
  const about = describe({ subject: to, value: command });
  k.request<Answer>(to, command, { mid, after }).then(
    (reply) => show(reply.value, mid, about),
    (error: TidewireError) => showFailure(error, about),
  ).finally(() => dropDraft(mid));
}

// A request from before a reload has no promise any more.
k.on('reply', ({ request, reply }: Reply<Answer>) => reply && show(reply.value, request.mid, describe(request as Asked)));

/** Returns whether a logout would delete a request or a text that the backend has not got or has refused. */
export function hasUnsent(): boolean {
  const hasRefusedText = saved<{ text?: string }>('notice/').some(([, notice]) => notice.text);
  return k.pending.some(({ state }) => state === 'queued') || saved('draft/').length > 0 || k.refused.some(isRequest) || hasRefusedText;
}

/** Returns the requests about a ticket or the members that have no answer yet. */
export function useWaiting(about: number | 'members'): Pending<Command>[] {
  return usePending<Command>(k).filter((request) => request.subject === subject('commands', about));
}

/** Returns the request that creates a ticket, while it has no answer. */
export function useCreating(id: number): Pending<Command> | undefined {
  return usePending<Command>(k).filter(isRequest).find(({ value }) => value.do === 'create' && value.id === id);
}

/** Returns the requests that create tickets of a team, while they have no answer. */
export function useNewTickets(team: string) {
  type Create = Extract<Command, { do: 'create' }>;
  return usePending<Create>(k).filter((request) => request.subject === subject('commands', `new/${team}`));
}

/** Shows `saving` until a request would survive a reload, `queued` until the cluster has it, and then `sent`. */
export function State({ of: { state, isStored } }: { of: Pending }) {
  const shown = state === 'queued' && !isStored ? 'saving' : state;
  return <span className={`state ${shown}`}>{shown}</span>;
}
