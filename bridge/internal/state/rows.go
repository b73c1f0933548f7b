package state

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/bufpool"
)

// This file finds records by their offsets without Kafka: in the recent runs and the file, of this node
// or of its voter.

// storedRows returns the rows for one run of a list.
func (g *generation) storedRows(ctx context.Context, wants []port.RowsWanted) ([]port.RowsFound, error) {
	voter := g.voter()
	if voter == nil {
		return g.localRows(wants, maxBatchBytes), nil
	}
	found, err := voter.Rows(ctx, g.topic, wants, maxBatchBytes)
	if err != nil && ctx.Err() == nil && g.warnings.allow() {
		g.log.Warn().Err(err).Msg("the voter does not give the records of lists: they are read from Kafka, which is slow")
	}
	return found, err
}

// voter returns where an edge node gets rows. On a voter it returns nil.
func (g *generation) voter() port.StatePeers {
	if peers, ok := g.svc.cfg.Peers.(port.StatePeers); ok && g.svc.dir == nil {
		return peers
	}
	return nil
}

// localRows returns what this node has of the wanted records. It stops once their total size reaches maxBytes.
func (g *generation) localRows(wants []port.RowsWanted, maxBytes int) []port.RowsFound {
	all := make([]port.RowsFound, len(wants))
	bytesLeft := maxBytes
	// take adds the record at the next offset of wants[i]. rec is nil if the node lacks it.
	take := func(i int, rec *port.Record) (more bool) {
		found := &all[i]
		if rec != nil {
			size := rowfile.RecordBytes(rec)
			if size > cap(found.Rows)-len(found.Rows) {
				// The other records are likely to be as large, so the slice grows once for all.
				recordsLeft := len(wants[i].Offsets) - found.Looked
				found.Rows = bufpool.Grow(found.Rows, max(size, min(bytesLeft, size*recordsLeft)))
			}
			found.Rows = rowfile.AppendRow(found.Rows, rec)
			bytesLeft -= size
		}
		found.Looked++
		return bytesLeft > 0
	}

	// The recent runs are searched first. In the other order, a record could move from them into the file
	// between the two searches, and be found in neither.
	recent := make([][]*port.Record, len(wants))
	older := slices.Clone(wants)
	for i, want := range wants {
		p := g.partitions[want.Partition]
		p.View(func(*ledger.Ledger) { recent[i] = p.recent.find(want.Offsets) })
		older[i].Offsets = want.Offsets[:len(want.Offsets)-len(recent[i])]
	}
	fileFailed := !g.store.get(older, take)
	for i := range all {
		if fileFailed { // the older records count as missing, so the reader fetches them from Kafka
			all[i].Looked = len(older[i].Offsets)
		}
		if all[i].Looked != len(older[i].Offsets) { // the answer is full, and must skip no offset
			continue
		}
		for _, rec := range recent[i] {
			if bytesLeft <= 0 {
				break
			}
			take(i, rec)
		}
	}
	return all
}
