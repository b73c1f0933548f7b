package state

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// Records of an open transaction are not rows of the table yet, so a permission table that lacks only those is still
// fresh, however long the transaction takes. The table lags if the transaction hides a committed record that another
// producer has written after it. Offsets alone cannot tell the two cases apart, so the node reads the batches.

// An uncommittedRange is a part of a log, [stable, next), in which nothing is committed. It is kept from one poll
// to the next, so that each batch is fetched once.
type uncommittedRange struct {
	stable port.Offset // stable is the last stable offset.
	next   port.Offset
}

// transactionTimeout limits the reading of transactions in one poll. It is short, so that a slow broker does not delay
// the moment at which the table counts as stale. The next poll continues where this one has
// stopped.
const transactionTimeout = time.Second

// excludeUncommitted lowers the end offset of each partition to its last stable offset, if only uncommitted records lie
// between the two. After an error the end offset stays, so the table may become stale.
func (g *generation) excludeUncommitted(ends []port.Offset, ranges []uncommittedRange) {
	ctx, cancel := context.WithTimeout(g.ctx, transactionTimeout)
	defer cancel()
	_, _ = g.fetchOffsets(ctx, func(ctx context.Context, tp port.TopicPartition) (port.Offset, error) {
		end, known := &ends[tp.Partition], &ranges[tp.Partition]
		if *end == beyondAnyEnd || g.nextOffset(g.partitions[tp.Partition]) >= *end {
			return 0, nil
		}
		stable, err := g.svc.cfg.Offsets.Latest(ctx, tp)
		if err != nil || stable >= *end {
			return 0, err
		}
		if stable != known.stable || known.next > *end {
			*known = uncommittedRange{stable: stable, next: stable}
		}
		known.next, err = g.svc.cfg.Offsets.SkipUncommitted(ctx, tp, known.next, *end)
		if known.next >= *end {
			*end = stable
		}
		return 0, err
	})
}
