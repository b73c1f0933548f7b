// Package removals tells cheaply whether a permission may have ended because a table has lost a key.
//
// A permission that a rule gives remembers the hashes of the keys that satisfied the rule. A Log remembers when
// a key with each hash was last removed. So most removals cost no second evaluation of any rule, and the check
// is cheap enough to run before every write to a socket.
package removals

import (
	"sync"
	"sync/atomic"
)

// Dependencies has the hashes of the keys by which a rule allows something, one for each condition of the rule.
// The zero value belongs to a permission that depends on no table.
type Dependencies [3]uint32

// Hash returns the hash of a table's key, which is never 0. A collision costs only a needless evaluation, so
// FNV-1a is good enough.
func Hash(topic string, key []byte) uint32 {
	const offsetBasis, prime = 2166136261, 16777619
	hash := uint32(offsetBasis)
	for i := range len(topic) {
		hash = (hash ^ uint32(topic[i])) * prime
	}
	hash = (hash ^ '/') * prime
	for _, b := range key {
		hash = (hash ^ uint32(b)) * prime
	}
	return max(hash, 1)
}

// A Version counts the removals that a Log has got.
type Version uint64

// buckets is large enough that, of 20,000 permissions, about one is evaluated in vain for each removal.
const buckets = 1 << 16

// A Log has the version of the last removal for each bucket of hashes. The zero value is empty. Any goroutine
// may use it, and readers take no lock.
type Log struct {
	mu      sync.Mutex // Writers hold it, and take no other lock meanwhile.
	version atomic.Uint64
	anyKey  atomic.Uint64 // the version of the last removal whose key is unknown
	last    [buckets]atomic.Uint64
}

func (l *Log) bucket(hash uint32) *atomic.Uint64 { return &l.last[(hash^hash>>16)%buckets] }

// Add records that a table has lost a key. A nil key stands for any key of any table.
func (l *Log) Add(topic string, key []byte) {
	last := &l.anyKey
	if key != nil {
		last = l.bucket(Hash(topic, key))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// The bucket comes first: a reader that has seen the new version must also see the removal.
	last.Store(l.version.Load() + 1)
	l.version.Add(1)
}

// Version returns the version of the last removal. Read it before the evaluation that it is to describe.
func (l *Log) Version() Version { return Version(l.version.Load()) }

// Affects reports whether one of the keys may have been removed after a version.
func (l *Log) Affects(keys Dependencies, since Version) bool {
	if keys == (Dependencies{}) {
		return false
	}
	for _, hash := range keys {
		if hash != 0 && Version(l.bucket(hash).Load()) > since {
			return true
		}
	}
	return Version(l.anyKey.Load()) > since
}
