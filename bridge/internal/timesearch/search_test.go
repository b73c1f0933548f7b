package timesearch

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A segment has the records that are left, and the timestamp by which Kafka chooses it.
type segment struct {
	records []port.Record
	largest int64
}

// A segmentedLog searches as UnifiedLog.searchOffsetInLocalLog does.
type segmentedLog struct {
	port.Offsets
	segments       []segment
	earliest, end  port.Offset
	recordBytes    int
	knowsNewest    bool
	asked          []int64
	fetches, bytes int
	// The records in [abortedFrom, abortedTo) take their bytes, but a reader does not get them.
	abortedFrom, abortedTo port.Offset
}

// write appends a segment. A timestamp of 0 stands for an offset that compaction has left without a record.
func (l *segmentedLog) write(modified int64, timestamps ...int64) {
	s := segment{largest: -1}
	for _, timestamp := range timestamps {
		if timestamp != 0 {
			s.records, s.largest = append(s.records, port.Record{Offset: l.end, Timestamp: timestamp}), max(s.largest, timestamp)
		}
		l.end++
	}
	if s.largest < 0 {
		s.largest = modified
	}
	l.segments = append(l.segments, s)
}

func (l *segmentedLog) all() (records []port.Record) {
	for _, s := range l.segments {
		records = append(records, s.records...)
	}
	return records
}

func (l *segmentedLog) Earliest(context.Context, port.TopicPartition) (port.Offset, error) {
	return l.earliest, nil
}

func (l *segmentedLog) Latest(context.Context, port.TopicPartition) (port.Offset, error) {
	return l.end, nil
}

func (l *segmentedLog) RecordAtTime(_ context.Context, _ port.TopicPartition, t time.Time) (port.Offset, int64, error) {
	l.asked = append(l.asked, t.UnixMilli())
	i := slices.IndexFunc(l.segments, func(s segment) bool { return s.largest >= t.UnixMilli() })
	if i < 0 {
		return -1, -1, nil
	}
	for _, r := range l.segments[i].records {
		if r.Timestamp >= t.UnixMilli() && r.Offset >= l.earliest {
			return r.Offset, r.Timestamp, nil
		}
	}
	return -1, -1, nil
}

func (l *segmentedLog) NewestRecord(context.Context, port.TopicPartition) (offset port.Offset, timestamp int64) {
	offset, timestamp = -1, -1
	for _, r := range l.all() {
		if l.knowsNewest && r.Timestamp > timestamp {
			offset, timestamp = r.Offset, r.Timestamp
		}
	}
	return offset, timestamp
}

func (l *segmentedLog) Replay(_ context.Context, r port.ReplayRange, emit func(port.Fetched) error) error {
	if r.From < l.earliest || r.To > l.end {
		return &port.OffsetOutOfRangeError{At: r.From}
	}
	if r.Bytes == 0 {
		r.Bytes = 1 << 20
	}
	rest := slices.DeleteFunc(l.all(), func(record port.Record) bool { return record.Offset < r.From || record.Offset >= r.To })
	for from := r.From; from < r.To; {
		n := min(len(rest), max(1, r.Bytes/l.recordBytes))
		f := port.Fetched{From: from, Next: r.To, Records: rest[:n], Bytes: n * l.recordBytes}
		if n < len(rest) {
			f.Next = rest[n].Offset
		}
		f.Records = slices.DeleteFunc(slices.Clone(f.Records), func(r port.Record) bool { return r.Offset >= l.abortedFrom && r.Offset < l.abortedTo })
		from, rest = f.Next, rest[n:]
		l.fetches, l.bytes = l.fetches+1, l.bytes+f.Bytes
		if emit(f) != nil {
			break
		}
	}
	return nil
}

func (l *segmentedLog) find(t *testing.T, q Query) Result {
	t.Helper()
	found, err := In(l, l).Find(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func ago(d time.Duration) int64 { return time.Now().Add(-d).UnixMilli() }

// series returns n timestamps that are evenly spread between two ages.
func series(n int, oldest, newest time.Duration) (timestamps []int64) {
	first, step := ago(oldest), (oldest - newest).Milliseconds()
	for i := range int64(n) {
		timestamps = append(timestamps, first+step*i/int64(n))
	}
	return timestamps
}

func randomLog(random *rand.Rand) *segmentedLog {
	l := &segmentedLog{recordBytes: 2000, knowsNewest: random.IntN(2) == 0}
	clock := ago(100 * time.Hour)
	for range 1 + random.IntN(6) {
		kind, timestamps := random.IntN(5), make([]int64, 1+random.IntN(1+random.IntN(1200)))
		for i := range timestamps {
			clock += random.Int64N(40_000)
			switch {
			case kind == 0 || random.IntN(10) == 0:
			case kind == 1 || random.IntN(500) == 0:
				timestamps[i] = -1
			case random.IntN(800) == 0:
				timestamps[i] = ago(-720 * time.Hour)
			case random.IntN(20) == 0:
				timestamps[i] = clock - random.Int64N(10*time.Hour.Milliseconds())
			default:
				timestamps[i] = clock
			}
		}
		l.write([]int64{clock, ago(0)}[random.IntN(2)], timestamps...)
	}
	l.earliest = port.Offset(random.IntN(2) * random.IntN(1+len(l.segments[0].records)))
	return l
}

func TestFindEqualsAFullScan(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := randomLog(random)
		records := slices.DeleteFunc(l.all(), func(r port.Record) bool { return r.Offset < l.earliest })
		cache := new(Cache)
		for range 10 {
			since, now := ago(time.Duration(60+random.IntN(42))*time.Hour), ago(0)
			found := l.find(t, Query{Time: since})
			if cached := l.find(t, Query{Time: since, Cache: cache}); cached != found {
				t.Fatalf("seed %d: %+v with a cache, and %+v without", seed, cached, found)
			}
			first := slices.IndexFunc(records, func(r port.Record) bool { return r.Timestamp >= since && r.Timestamp <= now })
			if first < 0 {
				first = len(records)
			} else if found.Offset > records[first].Offset {
				t.Fatalf("seed %d: %+v skips the record at %d", seed, found, records[first].Offset)
			}
			for _, r := range records[:first] {
				isOld := r.Timestamp > 0 && r.Timestamp < since
				if r.Offset >= found.Offset && isOld && !found.IsUndated {
					t.Fatalf("seed %d: %+v begins before the old record at %d", seed, found, r.Offset)
				}
			}
			if found.IsEstimate() || found.IsEnd != (found.Offset == l.end) {
				t.Fatalf("seed %d: %+v in a small log that ends at %d", seed, found, l.end)
			}
		}
	}
}

func TestRecordsOfUnknownAgeAtTheEndAreKept(t *testing.T) {
	for _, last := range []int64{-1, ago(-time.Hour)} {
		l := &segmentedLog{recordBytes: 100, knowsNewest: true}
		l.write(ago(0), ago(3*time.Hour), last, ago(2*time.Hour), last, last)
		found := l.find(t, Query{Time: ago(time.Hour)})
		if found.Offset != 3 || found.IsUndated != (last < 0) {
			t.Errorf("with the timestamp %d: %+v", last, found)
		}
	}
}

func TestALargeRangeIsEstimatedAndSaysSo(t *testing.T) {
	for name, blocking := range map[string][]int64{"future": {ago(-720 * time.Hour)}, "emptied": {0, 0}, "undated": slices.Repeat([]int64{-1}, 60_000)} {
		l := &segmentedLog{recordBytes: 1000}
		l.write(ago(0), blocking...)
		timestamps := series(50_000, 72*time.Hour, 0)
		l.write(ago(0), timestamps...)
		found := l.find(t, Query{Time: timestamps[49_000]})
		if int(found.Offset) != len(blocking)+49_000 || !found.IsEstimate() || l.bytes > 4<<20 {
			t.Errorf("%s: %+v after %d bytes", name, found, l.bytes)
		}
		// What a node has seen itself makes the result certain.
		found = l.find(t, Query{Time: timestamps[49_000], After: l.end - 1400})
		if int(found.Offset) != len(blocking)+49_000 || found.IsEstimate() {
			t.Errorf("%s, with a hint: %+v", name, found)
		}
	}
}

func TestAbortedRecordsDoNotMisleadTheEstimate(t *testing.T) {
	l := &segmentedLog{recordBytes: 1000, abortedFrom: 24_000, abortedTo: 28_000}
	timestamps := series(50_000, 72*time.Hour, 0)
	l.write(ago(0), ago(-720*time.Hour))
	l.write(ago(0), timestamps...)
	if found := l.find(t, Query{Time: timestamps[20_000]}); found.Offset > 20_001 {
		t.Errorf("%+v skips records", found)
	}
}

// The caller may serve no record from before a time, whatever the producers' clocks say.
func TestASearchSaysIfItMayStartTooEarly(t *testing.T) {
	day := ago(24 * time.Hour)
	microseconds := &segmentedLog{recordBytes: 1000}
	microseconds.write(ago(0), ago(72*time.Hour)*1000, ago(0)*1000)
	if found := microseconds.find(t, Query{Time: ago(time.Second), NotBefore: day}); !found.MayBeTooOld {
		t.Errorf("with timestamps in microseconds: %+v", found)
	}
	l := &segmentedLog{recordBytes: 1000}
	timestamps := series(100_000, 35*time.Hour, 0)
	l.write(ago(0), ago(-720*time.Hour))
	l.write(ago(0), timestamps...)
	if found := l.find(t, Query{Time: day, NotBefore: day}); found.MayBeTooOld || found.Timestamp < day {
		t.Errorf("after a record from the future: %+v", found)
	}
}

// Old segments may be in tiered storage, and thousands of partitions may be quiet.
func TestAQuietPartitionIsCheap(t *testing.T) {
	for _, knowsNewest := range []bool{true, false} {
		l := &segmentedLog{recordBytes: 1000, knowsNewest: knowsNewest}
		timestamps := series(50_000, 72*time.Hour, 2*time.Hour)
		l.write(ago(0), timestamps...)
		found := l.find(t, Query{Time: ago(time.Hour)})
		isCheap := l.fetches == 0 && len(l.asked) == 1 || !knowsNewest && l.fetches == 1 && slices.Min(l.asked) == slices.Max(timestamps)
		if !found.IsEnd || !isCheap {
			t.Errorf("knows the newest record: %v; %+v after %d fetches and the searches %v", knowsNewest, found, l.fetches, l.asked)
		}
	}
}

func TestAQuietPartitionIsReadOnce(t *testing.T) {
	old := series(80, 5*time.Hour, 4*time.Hour)
	for name, segments := range map[string][][]int64{
		"in order":         {old},
		"one timestamp":    {slices.Repeat(old[:1], 80)},
		"emptied segment":  {{0, 0}, old},
		"removed tail":     {old, make([]int64, 20)},
		"all removed":      {make([]int64, 20_000)},
		"undated":          {slices.Repeat([]int64{-1}, 800)},
		"future at first":  {{ago(-720 * time.Hour)}, old},
		"future at last":   {old, {ago(-720 * time.Hour)}},
		"too much to read": {{0, 0}, series(5000, 72*time.Hour, 4*time.Hour)},
	} {
		l, cache := &segmentedLog{recordBytes: 10_000}, new(Cache)
		for _, timestamps := range segments {
			l.write(ago(0), timestamps...)
		}
		first := l.find(t, Query{Time: ago(2 * time.Hour), Cache: cache})
		l.fetches = 0
		later := Query{Time: ago(time.Hour), Cache: cache}
		if again := l.find(t, later); again != first || l.fetches > 0 {
			t.Errorf("%s: %+v, and then %+v after %d fetches", name, first, again, l.fetches)
		}
		l.write(ago(0), ago(0))
		if found := l.find(t, later); found.IsEnd || found.Offset >= l.end {
			t.Errorf("%s: %+v skips a new record", name, found)
		}
	}
}

func TestTheCacheEndsWithWhatItKnows(t *testing.T) {
	blocked := func(timestamps ...int64) *segmentedLog {
		l := &segmentedLog{recordBytes: 100}
		l.write(ago(-720*time.Hour), 0)
		l.write(ago(0), timestamps...)
		return l
	}
	cache, old, soon := new(Cache), ago(5*time.Hour), ago(-time.Hour)
	l := blocked(soon, old, old-1)
	l.find(t, Query{Time: ago(time.Hour), Cache: cache})
	l.fetches = 0
	if found := l.find(t, Query{Time: old + 1, Cache: cache}); !found.IsEnd || l.fetches > 0 {
		t.Errorf("after the newest record: %+v, and %d fetches", found, l.fetches)
	}
	for _, at := range []int64{old, soon} {
		if found := l.find(t, Query{Time: at, Cache: cache}); found.IsEnd {
			t.Errorf("the record at %d is skipped", at)
		}
	}
	if found := blocked(old, old, ago(0)).find(t, Query{Time: ago(time.Hour), Cache: cache, Reset: 2}); found.Offset != 3 {
		t.Errorf("in another log with the same end: %+v", found)
	}
}

func TestAnEstimateFindsARecordThatIsLessThanAMinuteOutOfOrder(t *testing.T) {
	l := &segmentedLog{recordBytes: 1000}
	timestamps := series(50_000, 5000*time.Second, 0)
	const early = 49_000 - 590 // There are ten records a second.
	timestamps[early] = timestamps[49_000]
	l.write(ago(0), 0)
	l.write(ago(0), timestamps...)
	if found := l.find(t, Query{Time: timestamps[49_000]}); found.Offset != 1+early || !found.IsEstimate() {
		t.Errorf("%+v", found)
	}
}

// All 50 MB are within the minute before the time, so the binary search can skip none.
func TestAScanStopsAfter16MiB(t *testing.T) {
	l := &segmentedLog{recordBytes: 1000}
	timestamps := series(50_000, time.Hour+50*time.Second, time.Hour)
	l.write(ago(0), 0)
	l.write(ago(0), timestamps...)
	if found := l.find(t, Query{Time: timestamps[49_000]}); found.Offset > 49_001 || l.bytes > 18<<20 {
		t.Errorf("%+v after %d bytes", found, l.bytes)
	}
}
