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
  maxLength: number;
  button: string;
  onSend: (text: string, mid: string) => void;
}

export function TextForm({ name, label, button, onSend, ...input }: Props) {
  const key = `draft/${name}`;
  const draft = new Map(useSaved<Draft>(key)).get(key);
  const isSubmitted = usePending(k).some(({ mid }) => mid === draft?.mid);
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
        {...input} name="text" aria-label={label} autoComplete="off" required value={isSubmitted ? '' : draft?.text ?? ''}
        onChange={({ target: { value: text } }) => save(key, text ? { text } : undefined)}
      />
      <button>{button}</button>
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
