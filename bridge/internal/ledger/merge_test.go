package ledger

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge/port"
)

// isShortened reports whether a list has the offsets of a contiguous one, and after three epochs its newest ones.
func isShortened(short, whole EpochList) bool {
	_, _, hasHole := short.Hole(whole[0].First, whole.Last().End)
	return short[0] == whole[0] && !hasHole && slices.Equal(short[3:], whole[len(whole)-len(short)+3:])
}

// restartOften gives a ledger so many more epochs, each with ten offsets.
func restartOften(l *Ledger, epochs int) {
	for range epochs {
		l.Batch(l.term+1, BatchOp{Number: l.epochs.Last().Epoch + 1000, From: l.Next(), Next: l.Next() + 10})
	}
}

// The ledger used to drop its oldest epoch, so no reader got the records from before the last 256.
func TestAllOffsetsKeepAPosition(t *testing.T) {
	l := new(Ledger)
	l.Start(1, StartOp{Number: 1 << 40, First: 500})
	restartOften(l, 20)
	forgotten := l.Head()
	start, _ := l.StartSample()
	restartOften(l, 3*MaxEpochs)
	l = restored(t, ledgerBytes(l))

	for o := port.Offset(500); o < l.Next(); o++ {
		at, hasPosition := l.epochs.Position(o)
		if _, onward, isKnown := l.Resolve(at); !hasPosition || !isKnown || onward != (Onward{Next: o + 1}) {
			t.Fatalf("offset %d has the position %v, from which a reader continues at %+v", o, at, onward)
		}
	}
	if !IsUnread(l.BeforeAny(499)) {
		t.Errorf("a record that the cluster has never served is after %v", l.BeforeAny(499))
	}
	if now, _ := l.StartSample(); now != start {
		t.Errorf("a failover would look for the start at %+v, not at %+v", now, start)
	}
	if _, onward, isKnown := l.Resolve(forgotten); isKnown || onward.Next > 700 {
		t.Errorf("a reader that lacks offset 700 continues at %+v, and its position is known: %v", onward, isKnown)
	}
}

// After a power loss, a client may have positions that the ledger has lost, and Kafka other records at their offsets.
func TestPositionsBeyondAnEpochStayUnknown(t *testing.T) {
	l := new(Ledger)
	l.Start(1, StartOp{Number: 1 << 40})
	var beyond []port.Position
	for range 2 * MaxEpochs {
		beyond = append(beyond, at(l.Head().Epoch, l.Head().Seqno+1))
		restartOften(l, 1)
	}
	for _, p := range beyond {
		if _, _, isKnown := l.Resolve(p); isKnown {
			t.Fatalf("%v has become known", p)
		}
	}
}

// Nodes apply the same operations, but have different limits, drop epochs as 0.12.0 does, and exchange snapshots.
func TestAPositionMeansOneOffsetOnAllNodes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		last := EpochRange{Epoch: 1}
		all := EpochList{last}
		nodes := []EpochList{all, all, all}
		firsts := map[port.Epoch]port.Offset{}
		for range 80 {
			last = EpochRange{Epoch: last.Epoch + rapid.SampledFrom([]port.Epoch{1, 2, 9, 9, 9}).Draw(t, "step"), First: last.End}
			last.First = max(0, last.First+rapid.SampledFrom([]port.Offset{0, 0, 0, 0, 0, 0, 0, 0, -4, 4}).Draw(t, "jump"))
			last.End = last.First + port.Offset(rapid.IntRange(0, 5).Draw(t, "records"))
			all = append(slices.Clip(all), last)
			for i, list := range nodes {
				list, limit := append(slices.Clip(list), last), rapid.IntRange(6, 12).Draw(t, "limit")
				if rapid.IntRange(0, 4).Draw(t, "release") == 0 {
					nodes[i] = lastOf(list, limit)
				} else {
					nodes[i] = list.shortenedTo(limit)
				}
			}
			if rapid.IntRange(0, 9).Draw(t, "snapshot") == 0 {
				nodes[0] = nodes[1]
			}
			for _, list := range append([]EpochList{all}, nodes...) {
				for _, e := range list {
					if first, isUsed := firsts[e.Epoch]; isUsed && first != e.First {
						t.Fatalf("epoch %d begins at %d and at %d", e.Epoch, first, e.First)
					}
					firsts[e.Epoch] = e.First
				}
				for o := list[0].First; o < last.End; o++ {
					_, had := all.Position(o)
					if _, has := list.Position(o); has != had {
						t.Fatalf("offset %d has a position in only one of %v and %v", o, list, all)
					}
				}
			}
		}
	})
}
