/**
 * The client of Tidewire for browsers, Node and React Native.
 *
 * @packageDocumentation
 */
export { Tidewire, type ClientEvents, type ClientState } from './client.js';
export { TidewireError, type ErrorCode } from './errors.js';
export { filter, type Condition, type FilterValue } from './filter.js';
export type { Hold } from './hold.js';
export type { KeepConnected } from './lifecycle.js';
export type { List, ListOptions, Snapshot } from './list.js';
export type { Gap, Lost, Message, Moved, Recovered } from './message.js';
export type { Options, WebSocketLike } from './options.js';
export { after, type Position, type Vector } from './position.js';
export type { Acked, Pending, PublishOptions, Refused } from './publish.js';
export type { Reply, RequestOptions } from './request.js';
export type { Earlier, EarlierOptions } from './scrollback.js';
export type { VectorStorage } from './storage.js';
export { indexedDBStore, type Store } from './store.js';
export { parseSubject, subject } from './subject.js';
export type { Subscription, SubscribeOptions, SubscriptionEvents, SubscriptionState } from './subscription.js';
