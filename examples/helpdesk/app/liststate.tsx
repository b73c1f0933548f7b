import { createContext, use, useEffect } from 'react';
import type { Snapshot } from 'tidewire';
import { dateAndTime } from './rows';

/** Lists add 1 while they are stale or have failed, so that the header does not say `live` above them. */
export const CountStale = createContext<(change: number) => void>(() => {});

/** Says why a list may lack rows, so that a failure does not look like an empty list. */
export function ListState({ name, of }: { name: string; of: Pick<Snapshot, 'error' | 'isLive' | 'asOf'> }) {
  const countStale = use(CountStale);
  const isStale = !!of.error || (!of.isLive && !!of.asOf);
  useEffect(() => {
    if (!isStale) return;
    // A stored list is stale until it has caught up, which usually takes too short to be worth a change of the header.
    let isCounted = false;
    const timer = setTimeout(() => {
      isCounted = true;
      countStale(1);
    }, 500);
    return () => {
      clearTimeout(timer);
      if (isCounted) countStale(-1);
    };
  }, [isStale, countStale]);
  if (of.isLive && !of.error) return null;
  const age = of.asOf ? `As of ${dateAndTime(of.asOf)}` : `${name} is not loaded yet.`;
  return <p className="stale" role="status">{of.error?.message ?? age}</p>;
}
