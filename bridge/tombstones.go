package bridge

import (
	"context"

	"github.com/tidewire/tidewire/bridge/port"
)

// Tombstones returns the next tombstones of a mapping with state, which a Replay lacks. It waits until the mapping's
// index is built. An error is an *UnavailableError.
func (b *Bridge) Tombstones(ctx context.Context, q port.TombstoneQuery) (port.Tombstones, error) {
	return b.state.Tombstones(ctx, q)
}

// MissingTombstones returns up to which position a reader may miss tombstones, whether it continues in the cache or in
// Kafka, or zero if it gets all. It lists none, so only Tombstones finds those of keys that have changed their
// partition. An error is an *UnavailableError.
func (b *Bridge) MissingTombstones(ctx context.Context, q port.TombstoneQuery) (to Position, err error) {
	return b.state.MissingTombstones(ctx, q)
}
