package presence

const (
	// silentBeats is how many beats of its own a node must read, without one of another run, before it
	// deletes that run's keys.
	silentBeats = 6
	// standbyBeats is how much longer a node waits for each living run that comes before it by name.
	// So one node deletes, and the next one steps in if that one fails, without an election.
	standbyBeats = 3
	// maxRuns limits the roster. Further runs are not judged until others have left it.
	maxRuns = 1 << 16
)

// A roster knows which runs are silent.
type roster struct {
	self     run
	sent     uint64 // the number of this run's last beat
	returned uint64 // the highest number that it has read back
	// counted is what sent was when a beat last counted as silence. Only one that was sent later counts
	// next. So beats that were held up and arrive together count once, as the others had no time between
	// them.
	counted uint64
	others  map[run]*silence
}

// A silence is how long nothing was heard of a run.
type silence struct {
	beats int // own beats that have counted since

	keys, keysBefore int  // of the run, in the running comparison and in the one before
	shrinking        bool // the last comparison has met fewer than the one before it
	deleting         bool // this node has begun to delete them
}

func newRoster(self run) *roster {
	return &roster{self: self, others: make(map[run]*silence)}
}

// nextBeat returns a beat to write.
func (r *roster) nextBeat() beat {
	r.sent++
	return beat{r.self, r.sent}
}

// hear takes a beat from the topic, in the order of the log.
func (r *roster) hear(b beat) {
	if b.run != r.self {
		if s := r.find(b.run); s != nil {
			s.beats, s.deleting = 0, false
		}
		return
	}
	r.returned = max(r.returned, b.number)
	if b.number <= r.counted {
		return
	}
	r.counted = r.sent
	for _, s := range r.others {
		s.beats++
	}
}

// find returns the silence of a run, which begins now if the run is new. It returns nil if the roster
// is full.
func (r *roster) find(other run) *silence {
	s := r.others[other]
	if s == nil && len(r.others) < maxRuns {
		s = new(silence)
		r.others[other] = s
	}
	return s
}

// isHeard reports whether this run's beats come back. The last one may still be on its way.
func (r *roster) isHeard() bool { return r.returned > 0 && r.returned+1 >= r.sent }

// patience returns after how many beats of silence this node deletes a run's keys.
func (r *roster) patience() int {
	beats := silentBeats
	for other, s := range r.others {
		if other < r.self && s.beats < silentBeats {
			beats += standbyBeats
		}
	}
	return beats
}

// beginComparison forgets the counts of a comparison, also of one that has failed midway.
func (r *roster) beginComparison() {
	for _, s := range r.others {
		s.keys = 0
	}
}

// meet notes that the state has a key of another run, and reports whether this node must delete it. A
// node that is not the first does not begin while the keys get fewer: it would double the work of a
// cluster that is slow already.
func (r *roster) meet(other run, patience int) bool {
	s := r.find(other)
	if s == nil {
		return false
	}
	s.keys++
	if s.beats >= patience && (patience == silentBeats || !s.shrinking) {
		s.deleting = true
	}
	return s.deleting
}

// isSilent reports whether a run is still silent.
func (r *roster) isSilent(other run) bool {
	s := r.others[other]
	return s != nil && s.beats >= silentBeats
}

// endComparison forgets the runs that are silent and have left no key. If the topic has no keys at all,
// nobody beats, and it forgets all.
func (r *roster) endComparison(anyKeys bool) {
	for other, s := range r.others {
		if s.keys == 0 && (s.beats >= silentBeats || !anyKeys) {
			delete(r.others, other)
		}
		s.shrinking = s.keys < s.keysBefore
		s.keysBefore = s.keys
	}
}
