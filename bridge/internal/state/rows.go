package state

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/bufpool"
)

// This file looks up records by offset without asking Kafka. A voter finds them in its recent batches and its disk
// store, and an edge node asks its voter.

// storedRows returns the rows for one batch of a list, from this node or from its voter.
func (g *generation) storedRows(ctx context.Context, wants []port.RowsWanted) ([]port.RowsFound, error) {
	voter := g.voter()
	if voter == nil || g.voterMayHaveOldTopic() {
		return g.localRows(ctx, wants, maxBatchBytes), nil
	}
	found, err := voter.Rows(ctx, g.topic, wants, maxBatchBytes)
	if err != nil && ctx.Err() == nil && g.warnings.Allow(logInterval) {
		g.log.Warn().Err(err).Msg("cannot get the records of lists from the voter: they are read from Kafka, which is slow")
	}
	return found, err
}

// voter returns the client with which an edge node calls its voter. On a voter it returns nil.
func (g *generation) voter() port.StatePeers {
	if g.svc.dir == nil {
		return g.svc.cfg.Peers
	}
	return nil
}

// localRows returns those of the wanted records that this node has. It stops once their total size reaches maxBytes.
func (g *generation) localRows(ctx context.Context, wants []port.RowsWanted, maxBytes int) []port.RowsFound {
	all := make([]port.RowsFound, len(wants))
	bytesLeft := maxBytes
	// take appends the record for the next offset of wants[i] to the response. rec is nil if the node lacks that
	// record.
	take := func(i int, rec *port.Record) (more bool) {
		found := &all[i]
		if rec != nil {
			size := rowfile.RecordBytes(rec)
			if size > cap(found.Rows)-len(found.Rows) {
				// The remaining records are likely to be of similar size, so the slice is grown once for all of them.
				recordsLeft := len(wants[i].Offsets) - found.Looked
				found.Rows = bufpool.Grow(found.Rows, max(size, min(bytesLeft, size*recordsLeft)))
			}
			found.Rows = rowfile.AppendRow(found.Rows, rec)
			bytesLeft -= size
		}
		found.Looked++
		return bytesLeft > 0
	}

	// The recent batches are searched before the file. In the other order, a record could move from the batches to the
	// file between the two searches, and be found in neither.
	recent := make([][]*port.Record, len(wants))
	older := slices.Clone(wants)
	for i, want := range wants {
		p := g.partitions[want.Partition]
		p.View(func(*ledger.Ledger) { recent[i] = p.recent.find(want.Offsets) })
		older[i].Offsets = want.Offsets[:len(want.Offsets)-len(recent[i])]
	}
	fileFailed := !g.store.get(ctx, older, take)
	for i := range all {
		if fileFailed { // The older records are reported as missing, so the reader fetches them from Kafka.
			all[i].Looked = len(older[i].Offsets)
		}
		// The response filled up before the older offsets were done, and it must not skip any.
		if all[i].Looked != len(older[i].Offsets) {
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
