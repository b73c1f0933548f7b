package cache

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
)

// recentFrames has frames that reads have made within the last second. So the readers of a popular room or of a
// whole topic share that work, and a reader that has taken only a part of its read does not repeat it.
//
// It forgets everything when it is full, which needs no order of use. It also does so at each Sweep, so that no copy
// of a record outlives the record.
type recentFrames struct {
	limit int // The limit in bytes is set once. It is not part of the budget, so that a read evicts nothing.
	seed  maphash.Seed
	// missed has the hashes of single frames that were made lately. Each has one slot, which a later hash overwrites.
	missed [1 << 14]atomic.Uint32

	mu     sync.RWMutex
	bytes  int
	frames map[recentKey][]byte
	runs   map[recentKey]Chunk // The key of a run has the index after its last record.
}

// A recentKey never comes to mean another record, because a log does not reuse its indexes.
type recentKey struct {
	log   *Log
	index Index
}

const (
	// The limit of recentFrames is a part of Config.RecordBytes, up to a maximum.
	recentPerBudget = 16
	maxRecentBytes  = 16 << 20
	// recentSlotBytes is about what a map needs for an element.
	recentSlotBytes = 96
)

func (r *recentFrames) frame(key recentKey) ([]byte, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	frame, ok := r.frames[key]
	return frame, ok
}

func (r *recentFrames) run(key recentKey) (Chunk, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	run, ok := r.runs[key]
	return run, ok
}

// isPopular notes that a frame was made, and reports whether it was made a short time ago too. Most old records have
// only one reader, and keeping all their frames would add a fifth to the cost of reading them.
func (r *recentFrames) isPopular(key recentKey) bool {
	hash := maphash.Comparable(r.seed, key)
	return r.missed[hash%uint64(len(r.missed))].Swap(uint32(hash>>32)) == uint32(hash>>32)
}

func (r *recentFrames) addFrame(key recentKey, frame []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.makeRoom(cap(frame)) {
		r.frames[key] = frame
	}
}

func (r *recentFrames) addRun(key recentKey, run Chunk) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.makeRoom(cap(run.Bytes) + cap(run.entries)*int(entrySize)) {
		r.runs[key] = run
	}
}

// makeRoom counts a new element, or returns false if that alone exceeds the limit. The caller holds mu.
func (r *recentFrames) makeRoom(bytes int) bool {
	bytes += recentSlotBytes
	if bytes > r.limit {
		return false
	}
	if r.frames == nil || r.bytes+bytes > r.limit {
		r.bytes, r.frames, r.runs = 0, map[recentKey][]byte{}, map[recentKey]Chunk{}
	}
	r.bytes += bytes
	return true
}

func (r *recentFrames) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bytes, r.frames, r.runs = 0, nil, nil
}
