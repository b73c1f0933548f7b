import type { Snapshot } from 'tidewire';

/** Says why a list may lack rows, so that a failure does not look like an empty list. */
export function ListState({ name, of }: { name: string; of: Pick<Snapshot, 'error' | 'isLive' | 'asOf'> }) {
  if (of.isLive && !of.error) return null;
  const age = of.asOf ? `As of ${new Date(of.asOf).toLocaleTimeString()}` : `${name} is not loaded yet.`;
  return <p className="stale" role="status">{of.error?.message ?? age}</p>;
}
