// Notices show the backend's answers, and the requests that got none, such as those that the node has refused.
import { useEffect, type ReactNode } from 'react';
import type { RequestOptions, TidewireError } from 'tidewire';
import { useRefused } from 'tidewire/react';
import { k } from './client';
import { describe, isRequest, textOf, type Answer, type Command } from './rows';
import { save, useSaved } from './saved';

const CONFIRMATION_MS = 6000;
const FINAL = ['bad_request', 'bad_subject', 'too_large']; // The same request would get these errors again.

type About = Partial<ReturnType<typeof describe>>;

interface Notice extends Answer, About {
  at: number;
}

/** Saves an answer, because the client gives a reply to one tab only, and does not keep it. */
export function show(answer: Answer | null, id: string = crypto.randomUUID(), about?: About) {
  const [done, refused] = [textOf(answer?.done), textOf(answer?.refused)];
  if (done || refused) save(`notice/${id}`, { done, refused, ...(refused && about), at: Date.now() });
}

/** Shows why a request has failed, unless `k.refused` has it. */
export function showFailure({ mid, message }: TidewireError, about: About) {
  if (!k.refused.some((request) => request.mid === mid)) show({ refused: message }, mid, about);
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
        <Refusal key={mid} {...describe({ subject, value })} reason={whatHappened(error)}>
          {!FINAL.includes(error.code) && <button onClick={() => onRetry(subject, value, { mid })}>Try again</button>}
          <button onClick={() => void k.dismiss(mid)}>OK</button>
        </Refusal>
      ))}
      {notices.map(([key, notice]) => <AnswerNotice key={key} savedAs={key} notice={notice} />)}
    </div>
  );
}

// A confirmation disappears by itself, and a refusal stays until it is dismissed.
function AnswerNotice({ savedAs, notice: { done, refused, row, text } }: { savedAs: string; notice: Notice }) {
  useEffect(() => {
    const timer = refused ? undefined : setTimeout(() => save(savedAs, undefined), CONFIRMATION_MS);
    return () => clearTimeout(timer);
  }, [savedAs, refused]);
  const ok = <button onClick={() => save(savedAs, undefined)}>OK</button>;
  return refused ? <Refusal row={row} text={text} reason={refused}>{ok}</Refusal> : <p className="done"><span>{done}</span>{ok}</p>;
}

// The user's text comes last, because a long one would push the reason and the buttons out of view.
function Refusal({ row, reason, text, children }: About & { reason: string; children: ReactNode }) {
  return (
    <p className="refused">
      <span>{row && `${row}: `}{reason}</span>
      {children}
      {text && <q tabIndex={0}>{text}</q>}
    </p>
  );
}

function whatHappened({ code, message }: TidewireError): string {
  if (code === 'forbidden') return 'Not sent, because the ticket is not in your teams.';
  return `${code === 'uncertain' ? 'Maybe not sent' : 'Not sent'}: ${message}`;
}
