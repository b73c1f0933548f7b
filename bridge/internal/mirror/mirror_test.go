package mirror

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

var testPartition = port.TopicPartition{Topic: "t"}

// A memoryLog is a partition. An offset whose record has no value is a transaction marker if it has a timestamp, and
// was otherwise compacted.
type memoryLog struct {
	port.Offsets
	records  []port.Record
	earliest port.Offset
	policy   port.LogPolicy
	// batch is the size of compressed batches, of which a search by time names the first record, or 0.
	batch   int
	fetches int
}

func (m *memoryLog) Earliest(context.Context, port.TopicPartition) (port.Offset, error) {
	return m.earliest, nil
}

func (m *memoryLog) Latest(context.Context, port.TopicPartition) (port.Offset, error) {
	return port.Offset(len(m.records)), nil
}

func (m *memoryLog) LogPolicy(context.Context, string) (port.LogPolicy, error) { return m.policy, nil }

func (m *memoryLog) RecordAtTime(_ context.Context, _ port.TopicPartition, t time.Time) (port.Offset, int64, error) {
	for o, r := range m.records {
		if port.Offset(o) >= m.earliest && r.Timestamp > 0 && r.Timestamp >= t.UnixMilli() {
			o -= o % max(1, m.batch)
			return port.Offset(o), m.records[o].Timestamp, nil
		}
	}
	return -1, -1, nil
}

// NewestRecord answers as a Kafka that does not say.
func (*memoryLog) NewestRecord(context.Context, port.TopicPartition) (port.Offset, int64) {
	return -1, -1
}

func (m *memoryLog) Replay(_ context.Context, r port.ReplayRange, emit func(port.Fetched) error) error {
	step := port.Offset(500)
	if r.One {
		step = 1
	}
	for from := r.From; from < r.To; from += step {
		m.fetches++
		f := port.Fetched{From: from, Next: min(from+step, r.To)}
		f.Records = between(m.records, f.From, f.Next)
		for o := f.From; o < f.Next && r.ListsMarkers; o++ {
			if m.records[o].Value == nil && m.records[o].Timestamp > 0 {
				f.Markers = append(f.Markers, o)
			}
		}
		if emit(f) != nil { // The callers only return port.ErrStop.
			break
		}
	}
	return nil
}

func between(log []port.Record, from, to port.Offset) (records []port.Record) {
	for o := from; o < to; o++ {
		if log[o].Value != nil {
			records = append(records, port.Record{Offset: o, Timestamp: log[o].Timestamp, Value: log[o].Value})
		}
	}
	return records
}

// A source is a partition of the first Kafka that a ledger reads. It has a record every ten seconds, and ten from before
// the ledger's start.
type source struct {
	log    []port.Record
	clock  time.Time
	ledger ledger.Ledger
	index  ledger.TimeIndex
}

func newSource() *source {
	s := &source{clock: time.Now().Add(-24 * time.Hour)}
	for range 10 {
		s.write("past")
	}
	s.ledger.Start(1, ledger.StartOp{Number: ledger.NextNumber(0, s.clock), TP: testPartition, First: 10})
	return s
}

func (s *source) write(word string) {
	s.clock = s.clock.Add(10 * time.Second)
	s.log = append(s.log, port.Record{Timestamp: s.clock.UnixMilli(), Value: fmt.Append(nil, word, len(s.log))})
}

// read lets the ledger read to the end. A node that gets a Raft snapshot instead does not count the records.
func (s *source) read(isCounted bool) {
	op := ledger.BatchOp{From: s.ledger.Next(), Next: port.Offset(len(s.log)), Leader: port.NoLeaderEpoch}
	op.Records = between(s.log, op.From, op.Next)
	s.ledger.Batch(1, op)
	if isCounted {
		s.index.Add(&s.ledger, op.From, op.Records, s.clock)
	}
}

// copied returns a complete mirror.
func (s *source) copied() *memoryLog {
	return &memoryLog{records: between(s.log, 0, port.Offset(len(s.log))), policy: port.LogPolicy{Retention: 7 * 24 * time.Hour}}
}

// insertOwn lets a backend write to a mirror before an offset.
func (m *memoryLog) insertOwn(at int, ahead time.Duration) {
	own := port.Record{Timestamp: m.records[at-1].Timestamp + ahead.Milliseconds(), Value: fmt.Append(nil, "own", len(m.records))}
	m.records = slices.Insert(m.records, at, own)
}

// sendAgain repeats the records before an offset, as MirrorMaker does after a restart.
func (m *memoryLog) sendAgain(at, count int) {
	m.records = slices.Insert(m.records, at, slices.Clone(m.records[at-count:at])...)
}

// commitEvery ends each batch of some records with a marker, as MirrorMaker's exactly-once mode does. It has copied the
// records with a delay.
func (m *memoryLog) commitEvery(count int, delay time.Duration) {
	var records []port.Record
	for batch := range slices.Chunk(m.records, count) {
		records = append(append(records, batch...), port.Record{Timestamp: batch[len(batch)-1].Timestamp + delay.Milliseconds()})
	}
	m.records = records
}

func (s *source) search(t *testing.T, m *memoryLog, p Partition) *Result {
	t.Helper()
	p.TP, p.Ledger, p.Samples = testPartition, &s.ledger, s.index.Samples(&s.ledger)
	found, err := Search(t.Context(), Kafka{Offsets: m, Replayer: m, Scans: semaphore.NewWeighted(1), Normalize: func(_ string, r []port.Record) []port.Record { return r }}, p)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestPlans(t *testing.T) {
	const ahead = 2 * time.Second
	// The cluster reads the offsets 10 to 49 in batches of five, so its samples are 10, 14, 19, and so on up to 49.
	for _, c := range []struct {
		name            string
		change          func(m *memoryLog)
		partition       Partition
		hasTransactions bool
		keepsOffsets    bool
		missesABatch    bool
		oldestRow       int // It is an offset, or 0.
		want, says      string
		isRefused       bool
	}{
		{name: "complete", want: "offset 49. Duplicates: 1. Missing in the mirror: 0"},
		{name: "lagging", change: func(m *memoryLog) { m.records = m.records[:42] }, want: "offset 39. Duplicates: 3. Missing in the mirror: 8"},
		{name: "lagging, and then a backend", change: func(m *memoryLog) { m.records = m.records[:42]; m.insertOwn(42, time.Hour) },
			want: "offset 39. Duplicates: 3. Missing in the mirror: 8"},
		{name: "MirrorMaker was restarted", change: func(m *memoryLog) { m.sendAgain(21, 6) }, want: "offset 55. Duplicates: 1."},
		{name: "the voter got a Raft snapshot", missesABatch: true, want: "offset 49. Duplicates: 1."},
		{name: "transactions", hasTransactions: true, want: "offset 49. Duplicates: 1."},
		{name: "transactions with Cluster Linking", hasTransactions: true, keepsOffsets: true, want: "offset 56. Duplicates: 1."},
		{name: "a backend", change: func(m *memoryLog) { m.insertOwn(42, ahead) },
			want: "offset 39. Duplicates: 11. Missing in the mirror: 0. Surplus: 1", says: "continues before them"},
		{name: "a backend in place of a marker", hasTransactions: true, change: func(m *memoryLog) { m.insertOwn(42, ahead) },
			want: "offset 39.", says: "continues before them"},
		{name: "a backend before the first sample", change: func(m *memoryLog) { m.insertOwn(10, ahead) },
			want: "offset 10. Duplicates: 40.", says: "continues before them"},
		{name: "a backend before the translated offset", change: func(m *memoryLog) { m.insertOwn(42, time.Hour) },
			partition: Partition{Commit: &port.CommitOffset{Offset: 51}}, want: "offset 39. Duplicates: 11. Missing in the mirror: 0"},
		{name: "a backend hides all samples", change: func(m *memoryLog) { m.insertOwn(10, time.Hour) }, want: "offset 4. Duplicates: up to", says: "nothing shows"},
		{name: "a surplus is skipped", change: func(m *memoryLog) { m.insertOwn(42, ahead) }, partition: Partition{SkipsSurplus: true},
			want: "offset 50. Duplicates: 1.", says: "skips them"},
		{name: "the translated offset is after the last match", change: func(m *memoryLog) { m.insertOwn(22, time.Hour) },
			partition: Partition{SkipsSurplus: true, Commit: &port.CommitOffset{Offset: 48}}, want: "offset 48. Duplicates: 3."},
		{name: "exactly once", change: func(m *memoryLog) { m.commitEvery(4, 25*time.Second) }, want: "offset 61. Duplicates: 1. Missing in the mirror: 0"},
		{name: "exactly once, from a backlog", change: func(m *memoryLog) { m.commitEvery(4, time.Hour) }, want: "offset 61. Duplicates: 1. Missing in the mirror: 0"},
		{name: "exactly once, with transactions", hasTransactions: true, change: func(m *memoryLog) { m.commitEvery(1, time.Hour) }, want: "offset 98. Duplicates: 1."},
		{name: "exactly once, lagging", change: func(m *memoryLog) { m.records = m.records[:43]; m.commitEvery(1, time.Hour) },
			want: "offset 78. Duplicates: 4. Missing in the mirror: 7"},
		{name: "exactly once, compacted", change: func(m *memoryLog) {
			m.commitEvery(4, time.Hour)
			m.records[21], m.records[31], m.policy.IsCompacted = port.Record{}, port.Record{}, true
		}, want: "offset 61. Duplicates: 1."},
		{name: "exactly once, and a backend", change: func(m *memoryLog) { m.insertOwn(42, ahead); m.commitEvery(4, time.Hour) },
			want: "offset 48. Duplicates: 11. Missing in the mirror: 0. Surplus: 1", says: "continues before them"},
		{name: "exactly once, and a backend in place of a compacted record", change: func(m *memoryLog) {
			m.insertOwn(42, ahead)
			m.commitEvery(4, time.Hour)
			m.records[50], m.policy.IsCompacted = port.Record{}, true
		}, want: "offset 48.", says: "continues before them"},
		{name: "compressed batches", change: func(m *memoryLog) { m.batch = 8 }, want: "offset 49. Duplicates: 1. Missing in the mirror: 0"},
		{name: "own timestamps", change: func(m *memoryLog) {
			for i := range m.records {
				m.records[i].Timestamp += 7
			}
		}, want: "offset 43. Duplicates: up to 7. Missing in the mirror: unknown", says: "cannot be compared"},
		{name: "empty", change: func(m *memoryLog) { m.records = nil }, want: "Missing in the mirror: 40", says: "none of the records", isRefused: true},
		{name: "no mirror at all", change: func(m *memoryLog) {
			for i := range m.records {
				m.records[i].Value = []byte("staging")
			}
		}, want: "at least 40", says: "none of the records", isRefused: true},
		{name: "empty, as all has expired", change: func(m *memoryLog) { m.records, m.policy.Retention = nil, time.Hour }, want: "offset 0."},
		{name: "begun late", change: func(m *memoryLog) { m.records = m.records[22:] }, want: "Missing in the mirror: 12", says: "older than its lag", isRefused: true},
		{name: "begun late, with an unknown retention", change: func(m *memoryLog) { m.records, m.policy.Retention = m.records[22:], 0 },
			want: "Missing in the mirror: unknown", says: "Unless these had expired"},
		{name: "a backend in place of a marker, compacted", hasTransactions: true, change: func(m *memoryLog) { m.insertOwn(42, ahead); m.policy.IsCompacted = true },
			want: "offset 39.", says: "continues before them"},
		{name: "transactions and a Raft snapshot", hasTransactions: true, missesABatch: true, want: "offset 24.", says: "cannot be counted"},
		{name: "a backend in place of the newest record", change: func(m *memoryLog) { m.records = m.records[:49]; m.insertOwn(49, ahead) }, want: "Missing in the mirror: unknown"},
		{name: "being copied again", change: func(m *memoryLog) { m.records = append(m.records, m.records[:20]...) }, want: "Duplicates: 21.", says: "copied again"},
		{name: "a table is being copied again", change: func(m *memoryLog) { m.records = append(m.records, m.records[:20]...) }, oldestRow: 3, says: "older values", isRefused: true},
		{name: "far behind", change: func(m *memoryLog) { m.records = m.records[:12] }, want: "Missing in the mirror: 38", says: "five minutes"},
		{name: "a hole", change: func(m *memoryLog) { m.records = slices.Delete(m.records, 21, 23) }, want: "Missing in the mirror: 2", says: "older than its lag", isRefused: true},
		{name: "the start has expired", change: func(m *memoryLog) { m.earliest, m.policy.Retention = 22, time.Hour }, want: "offset 49. Duplicates: 1."},
		{name: "compacted before it was mirrored", change: func(m *memoryLog) { m.records, m.policy.IsCompacted = m.records[22:], true }, oldestRow: 22, want: "offset 27."},
		{name: "rows from before the mirror", change: func(m *memoryLog) { m.records, m.policy.IsCompacted = m.records[5:], true }, oldestRow: 3,
			want: "Missing in the mirror: unknown", says: "oldest rows", isRefused: true},
	} {
		s := newSource()
		for batch := range 8 {
			for range 5 {
				s.write("read")
			}
			if c.hasTransactions {
				s.log = append(s.log, port.Record{})
			}
			s.read(!c.missesABatch || batch != 3)
		}
		m := s.copied()
		if c.keepsOffsets {
			m.records = s.log
		}
		if c.change != nil {
			c.change(m)
		}
		var oldestRow int64
		if c.oldestRow > 0 {
			oldestRow = s.log[c.oldestRow].Timestamp
		}
		forecast, err := s.search(t, m, c.partition).Forecast(t.Context(), port.RowTimes{Oldest: oldestRow})
		plan := FailoverPlan(Topic{}, []Forecast{forecast}, 0)
		said := strings.Join(slices.Concat(plan.Refusals, plan.Warnings), "\n")
		isRight := strings.Contains(plan.Summary, c.want) && strings.Contains(said, c.says) && (said == "") == (c.says == "")
		if err != nil || !isRight || (len(plan.Refusals) > 0) != c.isRefused {
			t.Errorf("%s: %+v, %v", c.name, plan, err)
		}
	}
}

func TestNoReaderMissesARecordOfTheMirror(t *testing.T) {
	for seed := range uint64(1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := newSource()
		for range 1 + rng.IntN(60) {
			for range 1 + rng.IntN(4) {
				s.write("read")
				if seed%3 == 0 && rng.IntN(3) == 0 {
					s.log = append(s.log, port.Record{})
				}
			}
			s.read(true)
		}
		m := s.copied()
		m.records = m.records[:max(10, len(m.records)-rng.IntN(3)*rng.IntN(10))]
		for range rng.IntN(4) {
			m.insertOwn(10+rng.IntN(len(m.records)-9), time.Duration(2+rng.IntN(2)*rng.IntN(300))*time.Second)
		}
		for range rng.IntN(3) {
			m.sendAgain(10+rng.IntN(len(m.records)-9), rng.IntN(9))
		}
		switch seed % 4 {
		case 1:
			m.commitEvery(1+rng.IntN(6), time.Duration(rng.IntN(3)*rng.IntN(3600))*time.Second)
		case 2:
			m.batch = 1 + rng.IntN(9)
		}
		translation := s.search(t, m, Partition{}).Translation
		for reader := s.ledger.First(); reader <= s.ledger.Next(); reader += port.Offset(1 + rng.IntN(8)) {
			has := map[string]bool{}
			for _, r := range slices.Concat(s.log[:reader], m.records[translation.Of(reader):]) {
				has[string(r.Value)] = true
			}
			for _, r := range m.records {
				if r.Value != nil && !has[string(r.Value)] {
					t.Fatalf("seed %d: the reader at %d continues at %d, and misses %s", seed, reader, translation.Of(reader), r.Value)
				}
			}
		}
	}
}

// Apps wait for a failover, so it does not read a long range, and takes copies in it for a backend's records.
func TestSurplusInALongRangeIsDelivered(t *testing.T) {
	s := newSource()
	s.write("read")
	s.log = append(s.log, slices.Repeat(s.log[10:], maxScanOffsets)...)
	s.write("read")
	s.read(true)
	m := s.copied()
	m.sendAgain(11, 3)
	found := s.search(t, m, Partition{})
	if found.Translation.Next != 10 || found.Surplus() != 3 || found.log.scanBudget.offsets != maxScanOffsets {
		t.Errorf("it continues at %d with a surplus of %d, and may still read %d offsets", found.Translation.Next, found.Surplus(), found.log.scanBudget.offsets)
	}
}

// The first marker of a backlog is Kafka's answer for all samples, and the backlog is too long to read.
func TestSamplesAreFoundInALongBacklog(t *testing.T) {
	s := newSource()
	for range 30 {
		for range maxScanOffsets / 10 {
			s.clock = s.clock.Add(time.Millisecond - 10*time.Second)
			s.write("read")
		}
		s.read(true)
	}
	m := s.copied()
	m.commitEvery(100, time.Hour)
	found := s.search(t, m, Partition{SkipsSurplus: true})
	samples := s.index.Samples(&s.ledger)
	if len(found.Matches) != len(samples) || int(found.Translation.Next) != len(m.records)-2 {
		t.Errorf("%d of %d samples are found, and it continues at %d of %d", len(found.Matches), len(samples), found.Translation.Next, len(m.records))
	}
	if most := 2*maxScanOffsets/500 + 20*len(samples); m.fetches > most {
		t.Errorf("%d fetches, want at most %d", m.fetches, most)
	}
}

// The search reaches its limit in the records from before the ledger's start, and a backend has written among the rest.
func TestRecordBeforeAFirstMatchByBinarySearchIsDelivered(t *testing.T) {
	const past = maxScanOffsets + 10_000
	s := &source{clock: time.Now().Add(-24 * time.Hour)}
	for range past {
		s.clock = s.clock.Add(time.Millisecond - 10*time.Second)
		s.write("past")
	}
	// The ledger starts after its first record was written, so that only the samples are looked up.
	s.ledger.Start(1, ledger.StartOp{Number: ledger.NextNumber(0, s.clock.Add(time.Minute)), TP: testPartition, First: past})
	for range 8 {
		s.write("read")
		s.read(true)
	}
	m := s.copied()
	m.insertOwn(past-5000, time.Hour)
	m.commitEvery(100, time.Hour)
	own := slices.IndexFunc(m.records, func(r port.Record) bool { return strings.HasPrefix(string(r.Value), "own") })
	found := s.search(t, m, Partition{})
	if len(found.Matches) == 0 || int(found.Translation.Next) > own || !found.total.isUnclear {
		t.Errorf("with %d matches and %+v it continues at %d, and the backend's record is at %d", len(found.Matches), found.total, found.Translation.Next, own)
	}
	found = s.search(t, m, Partition{SkipsSurplus: true})
	if last := found.Matches[len(found.Matches)-1]; found.Translation.Next != last.InMirror {
		t.Errorf("with SkipsSurplus it continues at %d, want %d", found.Translation.Next, last.InMirror)
	}
}

func TestMirrorMakersHeartbeatsStopNoFailover(t *testing.T) {
	for _, f := range []Forecast{{IsAbsent: true}, {oldestAbsent: 1}} {
		own, other := FailoverPlan(Topic{Name: "heartbeats"}, []Forecast{f}, 0), FailoverPlan(Topic{Name: "orders"}, []Forecast{f}, 0)
		if len(own.Refusals) != 0 || len(own.Warnings) != 1 || len(other.Refusals) != 1 {
			t.Errorf("%+v and %+v", own, other)
		}
	}
}

func TestProducerWhoseClockIsAheadIsNoSurplus(t *testing.T) {
	for _, c := range []struct{ records, expired int }{{20, 0}, {400, 3}} {
		s := newSource()
		s.log[9].Timestamp += (25 * time.Second).Milliseconds()
		for range c.records {
			s.write("read")
			s.read(true)
		}
		m := s.copied()
		m.records = m.records[c.expired:]
		found := s.search(t, m, Partition{})
		if int(found.Translation.Next) != len(m.records)-1 || found.total != (difference{}) {
			t.Errorf("%+v: it continues at %d of %d, with %+v", c, found.Translation.Next, len(m.records), found.total)
		}
	}
}

func TestTopicThatWasFilledAgainWithOtherValuesIsNoCopy(t *testing.T) {
	s := newSource()
	for range 5 {
		s.write("read")
		s.read(true)
	}
	m := s.copied()
	wasCopy := s.search(t, m, Partition{}).IsCopy()
	m.records[12].Value = []byte("corrected")
	if !wasCopy || s.search(t, m, Partition{}).IsCopy() {
		t.Errorf("the unchanged log is a copy: %v; the corrected one must be none", wasCopy)
	}
}

func TestMirroringThatHasStoppedIsNoLag(t *testing.T) {
	s := newSource()
	m := s.copied()
	m.records = m.records[:5]
	m.commitEvery(5, 48*time.Hour) // The marker is newer than all rows.
	expect := func(rows port.RowTimes, mirroredUntil int64, refusal, warning string) {
		t.Helper()
		forecast, err := s.search(t, m, Partition{}).Forecast(t.Context(), rows)
		plan := FailoverPlan(Topic{}, []Forecast{forecast}, mirroredUntil)
		refusals := strings.Join(plan.Refusals, "")
		if err != nil || !strings.Contains(refusals, refusal) || (refusals == "") != (refusal == "") || !strings.Contains(fmt.Sprint(plan.Warnings), warning) {
			t.Errorf("%+v, %v", plan, err)
		}
	}
	expect(port.RowTimes{Oldest: s.log[0].Timestamp, Newest: s.log[9].Timestamp}, 0, "newest rows", "")
	expect(port.RowTimes{Oldest: s.log[0].Timestamp, Newest: s.log[4].Timestamp, NewestDeletion: s.log[9].Timestamp}, 0, "", "tombstone")

	for range 800 {
		s.write("read")
		s.read(true)
	}
	m.records = s.copied().records[:20]
	expect(port.RowTimes{}, s.clock.UnixMilli(), "over an hour", "")
	expect(port.RowTimes{}, s.log[19].Timestamp, "", "five minutes")
}
