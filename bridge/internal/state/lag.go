package state

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file measures how far a table is behind Kafka, so that clients can be told. The age of the last record says
// nothing, because the topic may be quiet. A table is current as of the last poll whose end offsets it has reached.

const (
	// maxPendingPolls limits the polls whose end offsets a lagging table remembers.
	maxPendingPolls = 16
	// unverifiedLag is added for a table that has not reached any end offsets yet. Its true lag is not known, and
	// clients must not take it for current.
	unverifiedLag = time.Minute
	// peerTimeout limits a request for another node's end offsets.
	peerTimeout = time.Second
)

// Lag implements Bridge.StateLag.
func (s *Service) Lag(name string) (lag time.Duration, ok bool) {
	t := s.tableOf(name)
	if t == nil {
		return 0, false
	}
	if at := t.verifiedAt.Load(); at != nil {
		return time.Since(*at), true
	}
	presumed := *t.syncedAt.Load()
	if presumed.IsZero() {
		return unverifiedLag, true
	}
	return max(0, time.Since(presumed)) + unverifiedLag, true
}

// trackLag polls the topic's offset bounds until the generation ends. After each poll it offers the newest bounds from
// Kafka that the indexes have reached meanwhile, or nil. It does not run in watch, whose scans of a large index take
// long enough to look like lag.
func (g *generation) trackLag(reached chan<- *offsetBounds) {
	// Older bounds are kept until the indexes reach them, because lagging indexes would never reach the newest ones.
	var pending []*offsetBounds
	for next := time.Now().Add(watchInterval); mono.Sleep(g.ctx, time.Until(next)) == nil; {
		next = time.Now().Add(watchInterval)
		if newest := g.pollBounds(); newest != nil {
			pending = append(pending[:min(len(pending), maxPendingPolls-1)], newest)
			lowerEnds(pending, newest)
		}
		var last *offsetBounds
		for len(pending) > 0 && g.awaitBounds(pending[0], time.Until(next)) {
			bounds := pending[0]
			pending = pending[1:]
			if at := g.verifiedAt.Load(); at == nil || bounds.at.After(*at) {
				g.verifiedAt.Store(&bounds.at)
			}
			if bounds.starts != nil {
				last = bounds
			}
		}
		select {
		case reached <- last:
		default:
		}
	}
}

// lowerEnds replaces pending bounds by newer ones that have a lower end offset. A new leader in Kafka has then dropped
// records, and the indexes of a quiet topic would never reach the older bounds.
func lowerEnds(pending []*offsetBounds, newest *offsetBounds) {
	for k, older := range pending {
		for i, end := range newest.ends {
			if end < older.ends[i] {
				pending[k] = newest
			}
		}
	}
}

// pollBounds returns the offset bounds from Kafka, or else the end offsets from a coordinator, or nil. Errors are
// ignored, because the coordinator's consumer reports problems with Kafka.
func (g *generation) pollBounds() *offsetBounds {
	bounds, err := g.fetchBounds(replica.ResolveTimeout)
	if err != nil {
		return g.askCoordinators()
	}
	g.polled.Store(bounds)
	return bounds
}

// askCoordinators returns the newest end offsets that the topic's coordinators have polled, or nil. A node that cannot
// reach Kafka still gets its records from them.
func (g *generation) askCoordinators() (newest *offsetBounds) {
	peers := g.svc.cfg.Peers
	if peers == nil { // The replica is not wired yet.
		return nil
	}
	asked := []port.NodeID{g.svc.cfg.Node}
	for _, p := range g.partitions {
		node, known := g.svc.cfg.Replicator.Leader(p.Group)
		if !known || slices.Contains(asked, node) {
			continue
		}
		asked = append(asked, node)
		began := time.Now()
		ctx, cancel := context.WithTimeout(g.ctx, peerTimeout)
		ends, err := peers.EndOffsets(ctx, node, g.topic)
		cancel()
		if err != nil || len(ends.Offsets) != len(g.partitions) {
			continue
		}
		if at := began.Add(-max(0, ends.Age)); newest == nil || at.After(newest.at) {
			newest = &offsetBounds{at: at, ends: ends.Offsets}
		}
		if ends.Age <= watchInterval {
			break
		}
	}
	return newest
}

// EndOffsets implements port.StateService.
func (s *Service) EndOffsets(topic string) (port.EndOffsets, error) {
	if t := s.tableOf(topic); t != nil {
		if g := t.serving(); g != nil {
			if bounds := g.polled.Load(); bounds != nil {
				return port.EndOffsets{Offsets: bounds.ends, Age: time.Since(bounds.at)}, nil
			}
		}
	}
	return port.EndOffsets{}, port.ErrNoCopy
}
