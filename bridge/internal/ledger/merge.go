package ledger

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A list of epochs has a limit, but Kafka may keep a record for ever, and readers get only records with a position.
// So a list that is too long merges old epochs. Their records get positions in the merged epoch, and their former
// positions become unknown: a reader with one gets a gap, and continues from the start of the merged epoch.
//
// Nodes may have merged at different times, and 0.12.0 drops the oldest epoch instead. They still agree on all that
// matters, because no operation depends on old epochs, and because these rules hold:
//
//  1. Only epochs that continue each other are merged, so each truncation and each hole stays in the list.
//  2. An epoch's number determines its first offset, so a position means the same record on every node that knows it.
//  3. The merged epoch takes the unused number after that of the epoch before it. After a power loss or a restore from
//     a backup, clients may have positions beyond the end of an ordinary epoch, and those must stay unknown.
//  4. The epoch that began after a start, a reset or a move is never merged, because its number says when that was.

// shortenedTo returns a list of at most n epochs, without changing l. It drops the oldest only if it can merge none.
func (l EpochList) shortenedTo(n int) EpochList {
	for len(l) > n {
		if i, ok := l.oldestToMerge(); ok {
			merged := EpochRange{Epoch: l[i-1].Epoch + 1, First: l[i].First, End: l[i+1].End}
			l = slices.Concat(l[:i], EpochList{merged}, l[i+2:])
		} else {
			l = l[1:]
		}
	}
	return l
}

// oldestToMerge returns the index of the oldest epoch that may be merged with the next. It spares the newest quarter,
// where nearly all clients have their positions.
func (l EpochList) oldestToMerge() (i int, ok bool) {
	for i := 1; i+1 < len(l)-max(1, len(l)/4); i++ {
		isContiguous := l[i-1].End == l[i].First && l[i].End == l[i+1].First
		// No new number may follow from the first epoch. All clusters share epoch 1, and any other one there may be a
		// merged epoch, whose end differs between nodes.
		if isContiguous && (i > 1 || l[1].Epoch == l[0].Epoch+1) {
			return i, true
		}
	}
	return 0, false
}

// NewestForgotten returns the newest epoch of an earlier list that this one lacks, or 0 if it has them all.
func (l EpochList) NewestForgotten(earlier EpochList) port.Epoch {
	for _, e := range slices.Backward(earlier) {
		if _, isKnown := l.find(e.Epoch); !isKnown {
			return e.Epoch
		}
	}
	return 0
}
