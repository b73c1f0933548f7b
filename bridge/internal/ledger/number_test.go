package ledger

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge/port"
)

// Disks are restored from old copies, many times, on nodes with wrong clocks. Even then no position
// ever belongs to two records. A reader that gets no gap misses no record, and one with an unknown
// position goes back far enough to miss none. The same applies to a cluster that lost all disks and
// continues from the last commit. Epochs used to be counted, so the number after the last epoch on
// an old disk was used twice.
func TestEpochsAreNeverReused(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(lo, hi int, what string) int { return rapid.IntRange(lo, hi).Draw(t, what) }
		right := rapid.Bool().Draw(t, "all is well otherwise")
		now, term, seen := numberOrigin.Add(1000*time.Hour), port.Term(1), map[time.Time]bool{}
		clock := func() time.Time {
			if right { // in steps, so that two clusters can be at the same distance from a common past
				now = now.Add(time.Duration(draw(1, 8, "pass")) * adoptedLeap / 4 * time.Millisecond)
				return now
			}
			now = now.Add(time.Duration(draw(1, 5000, "pass")) * time.Millisecond)
			wrong := now.Add(time.Duration(draw(-3, 3, "wrong by")) * time.Second)
			for seen[wrong] { // two clusters at the same millisecond of a wrong clock are rare outside this test
				wrong = wrong.Add(time.Millisecond)
			}
			seen[wrong] = true
			return wrong
		}
		l := &Ledger{}
		l.Start(term, StartOp{Number: NextNumber(0, clock())})
		given := map[port.Position]port.Offset{}
		copies := [][]byte{ledgerBytes(l)}
		end := l.Next() // of Kafka's log
		committed, upTo := l.Metadata(clock()), l.Next()
		for range draw(1, 40, "steps") {
			switch draw(0, 7, "step") {
			case 0:
				copies = append(copies, ledgerBytes(l))
			case 1:
				i := draw(0, len(copies)-1, "copy")
				l = restored(t, copies[i])
				if term++; right { // and no disk goes back to a copy from an abandoned cluster, for which "before" has no meaning
					copies = copies[:i+1]
				}
				committed, upTo = l.Metadata(clock()), l.Next()
			case 2:
				term++
			case 3:
				committed, upTo = l.Metadata(clock()), l.Next()
			case 4:
				o, _, err := ParseMetadata(committed, upTo)
				if err != nil {
					t.Fatal(err)
				}
				o.Epochs[len(o.Epochs)-1].End = end
				o.Number, l = NextNumber(0, clock()), &Ledger{}
				term++
				l.Start(term, o)
				copies = [][]byte{ledgerBytes(l)}
			default:
				next := l.Next()
				o := BatchOp{Number: NextNumber(l.Epochs().Last().Epoch, clock()), From: next, Next: next + 2,
					Records: []port.Record{{Offset: next}, {Offset: next + 1}}}
				s, ok := l.Batch(term, o)
				if !ok {
					t.Fatal("the ledger refused a batch")
				}
				for i, p := range s.Positions {
					if was, twice := given[p]; twice && was != s.Records[i].Offset {
						t.Fatalf("position %v belongs to the record at offset %d, and to the one at %d", p, s.Records[i].Offset, was)
					}
					given[p] = s.Records[i].Offset
				}
				end = max(end, l.Next())
			}
		}
		for p, at := range given {
			switch _, o, known := l.Resolve(p); {
			case known && o.Next != at+1:
				t.Fatalf("a reader that has %v, the record at offset %d, continues at %d without a gap", p, at, o.Next)
			case !known && o.Next > at+1 && right:
				t.Fatalf("a reader that has %v, the record at offset %d, has an unknown position and continues at %d", p, at, o.Next)
			}
		}
	})
}

func TestNextNumber(t *testing.T) {
	now := numberOrigin.Add(time.Hour)
	const hour = port.Epoch(3600_000)
	if got := NextNumber(7, now); got != hour {
		t.Errorf("after 7: %d", got)
	}
	got := NextNumber(hour, now)
	if got != hour+1 {
		t.Errorf("in the millisecond of the last epoch: %d, which is no longer a time", got)
	}
	// Older builds used microseconds in some epochs. The next epoch then uses microseconds too. A
	// random number could by chance be below an epoch of a forgotten cluster, whose readers would
	// then continue after records that they lack.
	if got, want := NextNumber(port.Epoch(now.Add(-time.Second).UnixMicro()), now), port.Epoch(now.UnixMicro()); got != want {
		t.Errorf("after one in microseconds: %d, want %d", got, want)
	}
	for name, tc := range map[string]struct {
		last port.Epoch
		now  time.Time
	}{
		"a clock that was set back":                 {hour, now.Add(-time.Minute)},
		"a clock that is just behind":               {hour, now.Add(-time.Millisecond)},
		"a clock that was never set":                {hour, time.Unix(0, 0)},
		"a clock thousands of years ahead":          {hour, now.AddDate(9999, 0, 0)},
		"one in microseconds that is still to come": {1_800_000_000_000_000, now},
	} {
		a, b := NextNumber(tc.last, tc.now), NextNumber(tc.last, tc.now)
		if a <= tc.last || b <= tc.last || a > tc.last+maxNumberStep || a == b {
			t.Errorf("%s: %d and %d after %d", name, a, b, tc.last)
		}
	}
}

// All disks are lost twice within seconds, and both new clusters find the same commit. They must
// not open the same epochs. When they did, one (epoch, seqno) belonged to two records: 2,261 of
// them in a run of the fault tests.
func TestTwoClustersFromOneCommitShareNoEpoch(t *testing.T) {
	commit := EpochList{{Epoch: 1, First: 0, End: 100}, {Epoch: 2, First: 100, End: 150}}
	now := numberOrigin.AddDate(1, 2, 3)
	newLedger := func(now time.Time, extended port.Offset) *Ledger {
		epochs := append(EpochList(nil), commit...)
		epochs[len(epochs)-1].End = extended
		l := &Ledger{}
		l.Start(1, StartOp{First: 150, Epochs: SealAdopted(epochs, now)})
		for term := range port.Term(20) { // failovers, each with a record
			next := l.Next()
			l.Batch(term+1, BatchOp{From: next, Next: next + 1, Records: []port.Record{{Offset: next}}})
		}
		return l
	}
	first, second := newLedger(now, 160), newLedger(now.Add(time.Second), 190)
	opened := map[port.Epoch]bool{}
	for _, e := range first.Epochs()[len(commit):] {
		if e.First < e.End { // an empty epoch has no positions
			opened[e.Epoch] = true
		}
	}
	if len(opened) != 20 {
		t.Fatalf("%d epochs in the first cluster", len(opened))
	}
	for _, e := range second.Epochs()[len(commit):] {
		if e.First < e.End && opened[e.Epoch] {
			t.Fatalf("both clusters have opened epoch %d", e.Epoch)
		}
	}
	for _, l := range []*Ledger{first, second} { // positions from before both keep their meaning
		if o, ok := l.Epochs().Resolve(port.Position{Epoch: 2, Seqno: 30}); !ok || o.Next != 130 || o.Truncated || o.Evicted {
			t.Errorf("position (2,30) continues at %+v, %v", o, ok)
		}
	}
	// The second cluster does not know positions of the first one that come after the commit.
	for _, p := range []port.Position{first.Head(), {Epoch: first.Epochs()[3].Epoch, Seqno: 1}} {
		if from, o, known := second.Resolve(p); known || o.Next > 150 {
			t.Errorf("position %v of the first cluster: continues after %v, offset %d, known %v", p, from, o.Next, known)
		}
	}
	long := make(EpochList, MaxEpochs)
	for i := range long {
		long[i] = EpochRange{Epoch: port.Epoch(i + 1)}
	}
	if got := SealAdopted(long, now); len(got) != MaxEpochs {
		t.Errorf("%d epochs, but an entry holds only %d", len(got), MaxEpochs)
	}
}

// The commits of an adopted ledger have the epoch that it will open, so that a cluster that adopts
// them assigns the same positions.
func TestCommitsKnowTheUpcomingEpoch(t *testing.T) {
	for name, epochs := range map[string]EpochList{
		"few":  {{Epoch: 1, First: 0, End: 100}, {Epoch: 1_800_000_000_000_000, First: 100, End: 100}},
		"full": make(EpochList, MaxEpochs),
	} {
		for i := range epochs {
			if name == "full" {
				epochs[i] = EpochRange{Epoch: port.Epoch(i + 1), First: port.Offset(i), End: port.Offset(i + 1)}
			}
		}
		l := &Ledger{}
		l.Start(3, StartOp{Epochs: epochs, First: epochs.Last().End})
		o, ours, err := ParseMetadata(l.Metadata(numberOrigin), l.Next())
		if err != nil || !ours {
			t.Fatalf("%s: %v %v", name, ours, err)
		}
		next := l.Next()
		s, ok := l.Batch(7, BatchOp{From: next, Next: next + 1, Records: []port.Record{{Offset: next}}})
		if !ok || o.Epochs.Last().Epoch != s.Positions[0].Epoch || o.Epochs.Last().First != next {
			t.Errorf("%s: the commit has %+v, but the first record is at %v", name, o.Epochs.Last(), s.Positions)
		}
		if after, _, err := ParseMetadata(l.Metadata(numberOrigin), l.Next()); err != nil || after.Epochs.Last().Epoch != s.Positions[0].Epoch {
			t.Errorf("%s: after that the commit has %+v, %v", name, after.Epochs, err)
		}
	}
}

func TestOpenedBefore(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, e := range []port.Epoch{NextNumber(0, now), port.Epoch(now.UnixMicro())} {
		if l := (EpochList{{Epoch: 1}, {Epoch: e}}); l.OpenedBefore(now) || !l.OpenedBefore(now.Add(time.Millisecond)) {
			t.Errorf("epoch %d was not opened at %v", e, now)
		}
	}
	if !(EpochList{{Epoch: 7}}).OpenedBefore(now) {
		t.Error("an epoch that an older build has counted is new")
	}
}
