package state

import (
	"errors"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// errTooLarge means that decoding an index was aborted because it exceeded the memory limit.
var errTooLarge = errors.New("the index does not fit into memory")

// decode deserializes an index from chunks, and fails with errTooLarge if that takes more than maxBytes. It reserves
// memory from the record cache as the index grows, and not only at the end, because a node that is working off a
// backlog has a full cache already.
func (x *index) decode(chunks rowfile.Chunks, maxBytes int64) (*keyindex.Index, error) {
	cache := x.table.svc.cfg.Cache
	var reserved int64
	defer func() { cache.Reserve(-reserved) }() // If the keys are used, replace reserves their memory again.
	return keyindex.Decode(x.mapping != nil, chunks, func(bytes int64) error {
		if bytes > maxBytes {
			return errTooLarge
		}
		cache.Reserve(bytes - reserved)
		reserved = bytes
		return nil
	})
}
