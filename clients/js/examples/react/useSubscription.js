import { useEffect, useLayoutEffect, useMemo, useRef, useSyncExternalStore } from 'react';

// React has just ended the layout effects of these feeds, but ends their other effects only after the next feed has
// started. So that one stops them first: two filters on one topic at the same time would need two connections.
const unmounted = new Set();

// feed makes what useSyncExternalStore wants of a subscription: the last `keep` messages, or with
// `state` that of each key that exists now; and how it stands. The subscription lives as long as
// somebody looks at it. When it comes back, it resumes from its vector.
export function feed(client, subject, { keep, ...options } = {}) {
  keep ??= Math.max(50, options.last ?? 0);
  const initial = { messages: [], state: 'connecting', gap: null, error: null, hasEarlier: undefined, lastLimited: undefined };
  let snapshot = initial;
  let resume;
  let subscription;
  const listeners = new Set();
  const start = () => {
    const s = client.subscribe(subject, resume ? { ...options, resume } : options);
    const set = (change) => {
      // A subscription that resumes does not know where `last` has ended.
      const { hasEarlier = snapshot.hasEarlier, lastLimited = snapshot.lastLimited } = s;
      snapshot = { ...snapshot, state: s.state, hasEarlier, lastLimited, ...change };
      for (const changed of [...listeners]) changed();
    };
    if (options.state) s.on('state', (all) => set({ messages: [...all.values()] }));
    else s.on('message', (m) => set({ messages: [...snapshot.messages, m].slice(-keep) }));
    s.on('gap', (gap) => set({ gap }));
    s.on('denied', (error) => set({ error }));
    s.on('live', () => set({}));
    s.on('connecting', () => set({}));
    return s;
  };
  const stop = () => {
    if (!subscription) return;
    resume = subscription.vector;
    void subscription.close();
    subscription = undefined;
  };
  return {
    stop,
    snapshot: () => snapshot,
    initial: () => initial, // what a server renders, and the page first
    subscribe(changed) {
      if (!subscription) for (const old of unmounted) old.stop();
      subscription ??= start();
      listeners.add(changed);
      return () => {
        listeners.delete(changed);
        // StrictMode ends each effect and runs it again at once. A new subscription could miss what was published between.
        queueMicrotask(() => listeners.size || stop());
      };
    },
  };
}

// timeOf returns the unix milliseconds of a time, also of one in a text. For a duration such as "1h" it returns NaN.
function timeOf(since) {
  return typeof since === 'string' && /^\d{4}-/.test(since) ? Date.parse(since) : Number(since);
}

// useSince returns a value that changes only when `since` really does. One such as Date.now() - 3600e3 is later in each
// render, and a new subscription for it would cause the next render. So a time that has only moved on with the clock,
// give or take a second, counts as unchanged. That includes a later Date.now(): to start again from now, give the
// component another React `key`.
function useSince(since) {
  const value = since?.valueOf();
  const rendered = useRef(undefined);
  const last = rendered.current;
  const age = Date.now() - timeOf(value);
  const followsClock = timeOf(value) >= timeOf(last?.value) && Math.abs(age - last.age) < 1000;
  const next = last && (value === last.value || followsClock) ? { ...last, value } : { first: value, value, age };
  useEffect(() => {
    rendered.current = next;
  });
  return next.first;
}

// useSubscription returns { messages, state, gap, error, hasEarlier, lastLimited } of a subject and renders again when
// it changes. It starts again when the subject or one of the options below changes.
export function useSubscription(client, subject, options) {
  const { state, filter, left, history, last, conflateMs, keep } = options ?? {};
  const since = useSince(options?.since);
  const f = useMemo(() => feed(client, subject, options), [client, subject, state, filter, left, history, last, since, conflateMs, keep]);
  // Layout effects run before all other effects, also those of children. So what an effect publishes comes after this.
  useLayoutEffect(() => {
    unmounted.delete(f);
    const unsubscribe = f.subscribe(() => {});
    return () => {
      unsubscribe();
      unmounted.add(f);
      queueMicrotask(() => unmounted.delete(f));
    };
  }, [f]);
  return useSyncExternalStore(f.subscribe, f.snapshot, f.initial);
}
