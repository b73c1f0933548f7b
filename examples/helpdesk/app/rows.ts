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

/** Returns what the user has typed for a command. */
export const textOf = (command: Command) => ('text' in command ? command.text : undefined);

/** Tells requests from receipts and devices, which wait in the same outbox. */
export const isRequest = (publish: { subject: string }) => publish.subject.startsWith('/commands/');

export interface Answer {
  done?: string;
  refused?: string;
}

export const AGENTS = ['anna', 'ben', 'chloe'];
export const TEAMS = ['billing', 'technical'];
