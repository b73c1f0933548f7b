package port

import (
	"errors"

	"github.com/tidewire/tidewire/cache"
)

// Edge nodes are added and removed often, and each starts with the records of the last TTL. It
// copies them from the cache of the voter that it follows, so that Kafka need not send them to each
// edge node again.

// ErrNotCached: a node's cache does not have the requested records, at least not now.
var ErrNotCached = errors.New("the records are not in the node's cache")

// ErrNoCopies: a node does not let this one copy anything from its cache.
var ErrNoCopies = errors.New("the node's cache cannot be copied")

// CachedRun is consecutive records of a partition, copied from a node's cache.
type CachedRun struct {
	Settings uint64   // the node's Config.settings
	Before   Position // the position that the first record follows
	Arrived  int64    // when the cluster read the first record, in unix milliseconds
	Records  []cache.Record
	Kept     [][]byte // the content of each record, for partition.frame
}
