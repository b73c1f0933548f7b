// The rows of the backend's tables, and what the app and the backend say to each other.

export interface Ticket {
  id: number;
  team: string;
  title: string;
  customer: string;
  priority: number;
  due?: string;
  assignee?: string;
}

export interface Comment {
  id: number;
  author: string;
  text: string;
  created: string;
  /** The message id of the request that has made it. */
  mid?: string;
}

/** Returns a field as text. Any producer can write another type than the table's, and React throws for an object. */
export function textOf(field: unknown): string {
  if (field === undefined || field === null) return '';
  return typeof field === 'string' ? field : JSON.stringify(field);
}

const numberOf = (field: unknown): number => Number(textOf(field)) || 0;

/** Returns a ticket whose fields have their types, whatever its row has. */
export function ticketOf({ value }: { value: Ticket | null }): Ticket {
  return {
    id: numberOf(value?.id),
    team: textOf(value?.team),
    title: textOf(value?.title),
    customer: textOf(value?.customer),
    priority: numberOf(value?.priority),
    due: textOf(value?.due),
    assignee: textOf(value?.assignee),
  };
}

/** Returns a comment whose fields have their types, whatever its row has. */
export function commentOf({ value }: { value: Comment | null }): Comment {
  return {
    id: numberOf(value?.id),
    author: textOf(value?.author),
    text: textOf(value?.text),
    created: textOf(value?.created),
    mid: value?.mid,
  };
}

export interface Member {
  user: string;
  team: string;
}

export type Command =
  | { do: 'create'; id: number; text: string }
  | { do: 'assign' }
  | { do: 'comment'; text: string }
  | { do: 'move'; team: string }
  | { do: 'add' | 'remove'; user: string; team: string };

/** The client gives a pending, a refused and an answered request in this form. */
export interface Asked {
  subject: string;
  value: Command;
}

/** Returns the name of the row that a request is about, and the text that the user has typed for it. */
export function describe({ subject, value }: Asked): { row: string; text?: string } {
  const key = subject.split('/').at(-1);
  if ('user' in value) return { row: `${value.user} in ${value.team}` };
  return { row: value.do === 'create' ? `#${value.id}` : `#${key}`, text: 'text' in value ? value.text : undefined };
}

/** Formats a time with its date, because a stored list or a comment can be days old. */
export const dateAndTime = (time: number | string) => new Date(time).toLocaleString('en', { dateStyle: 'medium', timeStyle: 'short' });

/** Tells requests from receipts and devices, which wait in the same outbox. */
export const isRequest = (publish: { subject: string }) => publish.subject.startsWith('/commands/');

export interface Answer {
  done?: string;
  refused?: string;
}

export const AGENTS = ['anna', 'ben', 'chloe'];
export const TEAMS = ['billing', 'technical'];
