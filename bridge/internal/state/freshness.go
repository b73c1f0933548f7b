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

// An index that serves is not always a current one. A build ends even if the ledgers are behind, and an
// open transaction hides all records after it, also from a node that has caught up. So a round that decides
// permissions keeps asking Kafka where the logs really end, and sees how long the indexes take to get there.

// A freshness says whether permissions can rely on a round's indexes.
type freshness int32

const (
	unverified freshness = iota // they have reached no end that Kafka told in this round
	upToDate
	behind // they have not reached an end within maxLag
)

// maxLag is how long the indexes may take to reach an end. It is well above a failover and the usual
// transactions, because all clients that depend on the table lose their delivery.
const maxLag = 30 * time.Second

// checkFreshness keeps the round's freshness until the round ends. While Kafka does not answer, the freshness stays
// as it is: otherwise each outage of Kafka would end the delivery to all members.
func (g *generation) checkFreshness() {
	defer g.narrowed()
	var pending []*offsetBounds // the oldest first
	for g.ctx.Err() == nil {
		began := time.Now()
		if newest, err := g.fetchLogEnds(); err == nil {
			for _, older := range pending {
				for i, end := range newest.ends {
					older.ends[i] = min(older.ends[i], end) // a new leader in Kafka may have dropped the last records
				}
			}
			pending = append(pending, newest)
		}
		for len(pending) > 0 && g.awaitBounds(pending[0], watchInterval-time.Since(began)) {
			if time.Since(pending[0].at) <= maxLag {
				g.freshness.Store(int32(upToDate))
			}
			pending = pending[1:]
		}
		for len(pending) > 0 && time.Since(pending[0].at) > maxLag {
			g.fallBehind()
			pending = pending[1:]
		}
		_ = mono.Sleep(g.ctx, watchInterval-time.Since(began))
		if time.Since(began) > maxLag { // the process was paused
			g.fallBehind()
		}
	}
}

func (g *generation) fallBehind() {
	if freshness(g.freshness.Swap(int32(behind))) == upToDate {
		g.narrowed()
	}
}

// beyondAnyEnd is an offset that no log reaches, and that can still be scaled.
const beyondAnyEnd port.Offset = 1 << 50

// fetchLogEnds asks where Kafka's logs end, including what no consumer can read yet. The look has no starts.
//
// A refusal is no outage: the table goes on changing, and the other topics still arrive. It gives ends that are
// out of reach until a later answer lowers them, so it counts as lag.
func (g *generation) fetchLogEnds() (*offsetBounds, error) {
	at := time.Now()
	ctx, cancel := context.WithTimeout(g.ctx, replica.ResolveTimeout)
	defer cancel()
	ends, err := g.fetchOffsets(ctx, g.svc.cfg.Offsets.End)
	if errors.Is(err, port.ErrMayNotRead) {
		return &offsetBounds{at: at, ends: slices.Repeat([]port.Offset{beyondAnyEnd}, len(ends))}, nil
	}
	return &offsetBounds{at: at, ends: ends}, err
}
