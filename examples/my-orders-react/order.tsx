// The app reads orders through the mapping my-orders, which sorts each user's orders by their numbers.
import type { Message } from 'tidewire';

export interface Order {
  /** This is the order's key in Kafka, such as anna/17. The mapping puts the user and the sort field before it. */
  key: string;
  item: string;
  state: string;
  /** The shop reuses keys, so `placed` says which order is meant. */
  placed?: string;
}

/** Returns a field as text. Any producer can write another type, and React throws for an object. */
export const textOf = (field: unknown): string => (typeof field === 'string' ? field : JSON.stringify(field) ?? '?');

/** Returns an order whose fields have their types, whatever its record has. */
export function orderOf({ subject, value }: Message): Order {
  const key = subject.split('/').slice(4).join('/');
  const placed = typeof value?.placed === 'string' ? value.placed : undefined;
  return { key, item: textOf(value?.item), state: textOf(value?.state), placed };
}
