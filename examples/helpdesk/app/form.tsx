// A field keeps its text as a draft until the client has stored the request, so no reload loses it.
import type { FormEvent } from 'react';
import { usePending } from 'tidewire/react';
import { k } from './client';
import { save, saved, useSaved } from './saved';

interface Draft {
  text: string;
  /** The text has been submitted with this message id, which a second attempt must use too. */
  mid?: string;
}

interface Props {
  /** Forms with the same name share their draft. */
  name: string;
  label: string;
  placeholder: string;
  /** A longer text is kept and not sent. The attribute maxLength would cut a pasted text without a message. */
  limit: number;
  button: string;
  onSend: (text: string, mid: string) => void;
}

export function TextForm({ name, label, placeholder, limit, button, onSend }: Props) {
  const key = `draft/${name}`;
  const draft = new Map(useSaved<Draft>(key)).get(key);
  const isSubmitted = usePending(k).some(({ mid }) => mid === draft?.mid);
  const shown = isSubmitted ? '' : draft?.text ?? '';
  const excess = [...shown].length - limit; // The backend counts code points too.
  const submit = (event: FormEvent<HTMLFormElement>) => {
    event.preventDefault();
    const text = new FormData(event.currentTarget).get('text') as string;
    const mid = (draft?.text === text && draft.mid) || crypto.randomUUID();
    save(key, { text, mid });
    onSend(text, mid);
  };
  return (
    <form onSubmit={submit}>
      <input
        name="text" aria-label={label} placeholder={placeholder} autoComplete="off" required value={shown}
        onChange={({ target: { value: text } }) => save(key, text ? { text } : undefined)}
      />
      <button disabled={excess > 0}>{button}</button>
      {excess > 0 && <p className="refused" role="alert">The text has {limit + excess} characters, and the limit is {limit}.</p>}
    </form>
  );
}

/** Deletes the draft of a request, because the outbox, the thread or a notice has its text now. */
export function dropDraft(mid: string) {
  for (const [key, draft] of saved<Draft>('draft/')) if (draft.mid === mid) save(key, undefined);
}

k.on('pending', () => {
  for (const { mid, isStored, state } of k.pending) if (isStored || state === 'sent') dropDraft(mid);
});
