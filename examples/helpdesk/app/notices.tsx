// Notices show the backend's answers, and the requests that got none, such as those that the node has refused.
import { useEffect } from 'react';
import type { RequestOptions, TidewireError } from 'tidewire';
import { useRefused } from 'tidewire/react';
import { k } from './client';
import { isRequest, textOf, type Answer, type Command } from './rows';
import { save, useSaved } from './saved';

const CONFIRMATION_MS = 6000;

interface Notice extends Answer {
  at: number;
  /** The user has typed this for the refused request. */
  text?: string;
}

/** Saves an answer, because the client gives a reply to one tab only, and does not keep it. */
export function show(answer: Answer, id: string = crypto.randomUUID(), text?: string) {
  if (answer.done ?? answer.refused) save(`notice/${id}`, { ...answer, at: Date.now(), text: answer.refused && text });
}

/** Shows why a request has failed, unless `k.refused` has it. */
export function showFailure({ mid, message }: TidewireError, text?: string) {
  if (!k.refused.some((request) => request.mid === mid)) show({ refused: message }, mid, text);
}

// The client reports only once that it cannot store a request, which then stays `saving`.
k.on('error', ({ code, subject }) => {
  if (code !== 'storage' || !subject || !isRequest({ subject })) return;
  show({ refused: 'This browser cannot store your request. Keep the page open until it is sent.' }, 'storage');
});

export function Notices({ onRetry }: { onRetry: (to: string, command: Command, options: RequestOptions) => void }) {
  // Refusals come first, because a phone has room for only two notices.
  const notices = useSaved<Notice>('notice/').sort(([, a], [, b]) => Number(!a.refused) - Number(!b.refused) || a.at - b.at);
  const failed = useRefused<Command>(k).filter(isRequest);
  return (
    <div className="notices" role="log">
      {failed.map(({ mid, subject, value, error }) => (
        <p key={mid} className="refused">
          <span>{textOf(value) ? `“${textOf(value)}”` : 'Your request'} {whatHappened(error)}</span>
          <button onClick={() => onRetry(subject, value, { mid })}>Try again</button>
          <button onClick={() => void k.dismiss(mid)}>OK</button>
        </p>
      ))}
      {notices.map(([key, notice]) => <AnswerNotice key={key} savedAs={key} notice={notice} />)}
    </div>
  );
}

// A confirmation disappears by itself, and a refusal stays until it is dismissed.
function AnswerNotice({ savedAs, notice: { done, refused, text } }: { savedAs: string; notice: Notice }) {
  useEffect(() => {
    const timer = refused ? undefined : setTimeout(() => save(savedAs, undefined), CONFIRMATION_MS);
    return () => clearTimeout(timer);
  }, [savedAs, refused]);
  return (
    <p className={refused ? 'refused' : 'done'}>
      <span>{refused ?? done}{text && ` You wrote: “${text}”`}</span>
      <button onClick={() => save(savedAs, undefined)}>OK</button>
    </p>
  );
}

function whatHappened({ code, message }: TidewireError): string {
  if (code === 'forbidden') return 'was not sent: the ticket is not in your teams.';
  return `${code === 'uncertain' ? 'may not have arrived' : 'was not sent'}: ${message}`;
}
