// Counts errors of one subscription: records that were missed or repeated. It does not trust the client but checks the
// positions: within a partition they must rise, and by one if the subscription is to every record of its topic. (In topics
// that are compacted or written in transactions, offsets and so positions have holes. The demo's topics are neither.)
export class Count {
  // every: the subscription is to every record of its topic. saved: the result of save() before a reload.
  constructor(every, saved) {
    this.every = every;
    this.missed = 0;
    this.isUncounted = false; // A gap has not said how many records it has.
    this.repeated = 0;
    this.positions = new Map(saved); // partition -> position of the last record
  }

  save() {
    return [...this.positions];
  }

  // add counts a message, and returns whether to show it.
  add({ position }) {
    const [partition, epoch, seqno] = position;
    const last = this.positions.get(partition);
    if (last && (epoch < last[1] || (epoch === last[1] && seqno <= last[2]))) {
      this.repeated++;
      return false;
    }
    // The last position of the previous epoch is unknown here. The client knows it, and reports a gap.
    if (last && this.every) this.missed += seqno - 1 - (epoch === last[1] ? last[2] : 0);
    this.positions.set(partition, position);
    return true;
  }

  // gap counts the records that the client reports as lost, as far as their number is known, and only once.
  gap({ at, lost }) {
    const known = lost.filter(({ from, to }) => from && to && from[0] === to[0]);
    for (const { from, to } of known) this.missed += to[1] - from[1] + 1;
    this.isUncounted ||= !lost.length || known.length < lost.length;
    this.positions = new Map(at.map((p) => [p[0], p])); // may be earlier positions, if the cluster was created again
  }
}
