package state

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// An index that answers queries may still be stale, which means that it lags too far behind Kafka for
// permissions. A build ends even if the ledgers lag, and an open transaction hides all later records, also from a node
// that has caught up. So a permission table polls Kafka for the end of its committed records, and measures how long the
// indexes take to get there.

// A freshness says whether permissions can rely on a generation's indexes.
type freshness int32

const (
	unverified freshness = iota // The indexes have not yet reached any end offsets that this generation has polled.
	upToDate
	behind // The indexes have not reached some end offsets within maxLag.
)

// maxLag is how long the indexes may take to reach an end offset. It is well above the time of a failover,
// because delivery pauses for all clients that depend on the table.
const maxLag = 30 * time.Second

// checkFreshness updates the generation's freshness until the generation ends. While Kafka does not answer, the
// freshness stays as it is: otherwise each outage of Kafka would pause delivery to all members.
func (g *generation) checkFreshness() {
	defer g.invalidatePermissions()
	var pending []*offsetBounds // The oldest is first.
	transactions := make([]uncommittedRange, len(g.partitions))
	for g.ctx.Err() == nil {
		began := time.Now()
		if newest, err := g.fetchLogEnds(); err == nil {
			if len(pending) > 0 { // Most transactions end before the next poll, and need no extra fetch.
				g.excludeUncommitted(newest.ends, transactions)
			}
			// An end offset falls if a new leader in Kafka has dropped records, or if they turn out to be uncommitted.
			for _, older := range pending {
				for i, end := range newest.ends {
					older.ends[i] = min(older.ends[i], end)
				}
			}
			pending = append(pending, newest)
		}
		for len(pending) > 0 && g.awaitBounds(pending[0], watchInterval-time.Since(began)) {
			// Retention is applied after another poll than this one, and an expired key must grant nothing until then.
			if time.Since(pending[0].at) <= maxLag && !g.isExpiryPending.Load() {
				g.freshness.Store(int32(upToDate))
			}
			pending = pending[1:]
		}
		for len(pending) > 0 && time.Since(pending[0].at) > maxLag {
			g.fallBehind()
			pending = pending[1:]
		}
		_ = mono.Sleep(g.ctx, watchInterval-time.Since(began))
		if time.Since(began) > maxLag { // The process was paused.
			g.fallBehind()
		}
	}
}

func (g *generation) fallBehind() {
	if freshness(g.freshness.Swap(int32(behind))) == upToDate {
		g.invalidatePermissions()
	}
}

// beyondAnyEnd is an offset that no log reaches, and that can still be scaled.
const beyondAnyEnd port.Offset = 1 << 50

// fetchLogEnds asks Kafka for the log end offsets, which include records that no consumer can read yet.
//
// An authorization error is no outage: the table goes on changing, and the other topics still arrive. So it
// counts as lag. It gives end offsets that are out of reach until a later answer lowers them. The same goes for a
// topic that Kafka calls unknown, because it may have been deleted.
func (g *generation) fetchLogEnds() (*offsetBounds, error) {
	at := time.Now()
	ctx, cancel := context.WithTimeout(g.ctx, replica.ResolveTimeout)
	defer cancel()
	ends, err := g.fetchOffsets(ctx, g.svc.cfg.Offsets.End)
	if errors.Is(err, port.ErrMayNotRead) || errors.Is(err, port.ErrNoTopic) {
		return &offsetBounds{at: at, ends: slices.Repeat([]port.Offset{beyondAnyEnd}, len(ends))}, nil
	}
	return &offsetBounds{at: at, ends: ends}, err
}
