package presence

import "slices"

// This file keeps a user present from one connection to the next. The key of a connection that has ended stays
// for a grace period, and the client's next connection replaces it: the new key is written first, and the
// previous one is deleted afterwards. Time is counted in ticks, which the Service makes every tickInterval.

const (
	// firstCheck is the tick, counted from the write of the new key, at which the previous key is deleted. The
	// two keys may be in different partitions, so without this delay a reader could get the deletion first.
	firstCheck = 2
	// lastCheck ends the further checks, whose intervals double. They find a previous key that was written late.
	lastCheck = 64
	// maxDeletions limits how often one replacement deletes its key. The second deletion is for an owner that
	// has missed the first, and has restored the key. A key that comes back again has a live connection.
	maxDeletions = 2
)

// A replacement is a key that a client has named as its previous one. Only the record in the topic's state shows
// whether it is of the same user, so each check reads that before it deletes the key.
type replacement struct {
	key       string
	user      string
	successor *entry

	age       int  // the ticks since the successor was written, without those during checks
	checking  bool // whether a check is queued or in flight
	deletions int
}

// An eviction tells a connection that another one has replaced its key.
type eviction struct {
	key    string
	holder Holder
}

// releaseAfter detaches a held key from its connection, and releases it after so many ticks.
func (k *localKeys) releaseAfter(key string, ticks int) {
	e := k.entries[key]
	if e == nil || e.value == nil {
		return
	}
	if len(k.grace) >= maxPending {
		k.release(key)
		return
	}
	e.holder = nil
	k.grace[key] = ticks
}

// replace schedules the deletion of previous, which the client of a held key had before. It does nothing if the
// two keys are of different subjects, or if too many replacements wait. The previous key then ends with its own
// connection or node.
func (k *localKeys) replace(previous, key string) {
	e := k.entries[key]
	if e != nil && previous != key && isSameSubject(previous, key) && len(k.replacements) < maxPending {
		k.replacements = append(k.replacements, &replacement{key: previous, user: e.user, successor: e})
	}
}

// tick ends grace periods, and queues the checks that are due. It returns the connections to notify.
func (k *localKeys) tick() []eviction {
	for key := range k.grace {
		k.grace[key]--
		if k.grace[key] < 0 {
			k.release(key)
		}
	}
	k.replacements = slices.DeleteFunc(k.replacements, func(r *replacement) bool {
		return !r.checking && (r.age == lastCheck || r.deletions == maxDeletions)
	})
	for _, r := range k.replacements {
		if r.checking || r.successor.value != nil && !r.successor.written {
			continue
		}
		r.age++
		if r.age >= firstCheck && r.age&(r.age-1) == 0 {
			r.checking = true
			q := &k.queues[k.queueOf(r.key)]
			q.checks = append(q.checks, r)
		}
	}
	evictions := k.evictions
	k.evictions = nil
	return evictions
}

// checked records the end of a check. One that has failed is repeated at the next tick.
func (r *replacement) checked(deleted, failed bool) {
	r.checking = false
	switch {
	case failed:
		r.age--
	case deleted:
		r.deletions++
	}
}

// replaced gives up a local key that a replacement has deleted, so that no reconciliation restores it. The node
// may not know yet that the key's connection is dead.
func (k *localKeys) replaced(key string) {
	e := k.entries[key]
	if e == nil || e.value == nil {
		return
	}
	if e.holder != nil {
		k.evictions = append(k.evictions, eviction{key, e.holder})
	}
	k.clearValue(e)
	if e.pending { // Its value may land after the deletion.
		k.enqueue(e)
	}
}
