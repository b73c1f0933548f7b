// The app changes no row. It asks the backend, and shows the answer.
import { useSyncExternalStore } from 'react';
import { subject, type Message, type Pending, type TidewireError } from 'tidewire';
import { usePending, useRefused } from 'tidewire/react';
import { k } from './client';
import type { Answer, Command } from './rows';

/**
 * Sends a request about a ticket, a new ticket of a team, or the members. It waits for the network, also over a reload,
 * and for the reply to the request with the message id `after`.
 */
export function ask(about: number | `new/${string}` | 'members', command: Command, after?: string) {
  k.request<Answer>(subject('commands', about), command, { after }).then(
    (reply) => show(reply.value),
    (error: TidewireError) => {
      const isHandedBack = k.refused.some(({ mid }) => mid === error.mid); // then Notices has it from there
      if (!isHandedBack) show({ refused: error.message });
    },
  );
}

// A request from before a reload has no promise any more.
k.on('reply', ({ reply }: { reply?: Message<Answer> }) => reply && show(reply.value));

// Receipts and devices wait in the same outbox.
const isRequest = (publish: { subject: string }) => publish.subject.startsWith('/commands/');

/** Returns the requests about a ticket or the members that have no answer yet. */
export function useWaiting(about: number | 'members'): Pending<Command>[] {
  return usePending<Command>(k).filter((request) => request.subject === subject('commands', about));
}

/** Returns the request that creates a ticket, while it has no answer. */
export function useCreating(id: number): Pending<Command> | undefined {
  return usePending<Command>(k).filter(isRequest).find(({ value }) => value.do === 'create' && value.id === id);
}

/** Shows `queued` while a request waits for the cluster, and `sent` while it waits for the backend. */
export function State({ of }: { of: Pending['state'] }) {
  return <span className={`state ${of}`}>{of}</span>;
}

// The last three answers. They are outside React, because they may come before its first render.
let answers: Answer[] = [];
const listeners = new Set<() => void>();

function setAnswers(next: Answer[]) {
  answers = next;
  for (const listener of listeners) listener();
}

function onAnswers(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function show(answer: Answer) {
  if (answer.done ?? answer.refused) setAnswers([...answers, answer].slice(-3));
}

/** Shows the backend's answers, and the requests that got none, such as those that the node has refused. */
export function Notices() {
  const shown = useSyncExternalStore(onAnswers, () => answers);
  const failed = useRefused<Command>(k).filter(isRequest);
  return (
    <div className="notices" role="log">
      {shown.map((answer, i) => (
        <p key={i} className={answer.refused ? 'refused' : 'done'}>
          <span>{answer.refused ?? answer.done}</span>
          <button onClick={() => setAnswers(shown.toSpliced(i, 1))}>OK</button>
        </p>
      ))}
      {failed.map(({ mid, value, error }) => (
        <p key={mid} className="refused">
          <span>{value.do === 'comment' ? `“${value.text}”` : 'Your request'} {whatHappened(error)}</span>
          <button onClick={() => void k.dismiss(mid)}>OK</button>
        </p>
      ))}
    </div>
  );
}

function whatHappened({ code, message }: TidewireError): string {
  if (code === 'forbidden') return 'was not sent: the ticket is not in your teams.';
  return `${code === 'uncertain' ? 'may not have arrived' : 'was not sent'}: ${message}`;
}
