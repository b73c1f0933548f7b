package dedup_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Clients lose publishes and their acknowledgements, while a seed chooses failovers, snapshots, compaction and
// retention. No publish may be written twice, every answer must be true, and "uncertain" is allowed only if Kafka
// removes records, and the deduplication window does not have the message.
func TestStormOfRetries(t *testing.T) {
	simnet.Seeds(t, uint64(race.Less(24, 3)), func(t *testing.T, seed uint64) { runModel(t, newCluster(t, seed%2 == 1), seed) })
}

func runModel(t *testing.T, w *cluster, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 40))
	compacts, expires := seed%3 == 1, seed%3 == 2
	w.compacted.Store(compacts)
	var open []*outboxEntry
	floods := 0
	// A reported time may be off by as much as nodes accept, plus nearly a minute of clock skew between nodes.
	off := func() time.Duration {
		return []time.Duration{0, port.MaxEarly + 59*time.Second, -port.MaxLate - 59*time.Second}[r.IntN(3)]
	}
	answer := func(l *outboxEntry) {
		before := l.writes
		isInWindow := before == 1 && floods == 0 && w.partitions == 1
		res, err := w.send(l, w.nodes[r.IntN(2)])
		switch {
		case errors.Is(err, port.ErrUncertain) && (compacts || expires) && l.writes == before && !isInWindow:
		case err != nil, l.writes != 1, res.Duplicate != (before == 1):
			t.Fatalf("%s: %+v, %v; written %d times before, and %d now", l.Mid, res, err, before, l.writes)
		}
	}
	published := map[string]int{} // by key
	for range 60 {
		switch step := r.IntN(12); {
		case step < 3:
			key := fmt.Sprint("k", r.IntN(6))
			if !compacts && r.IntN(4) == 0 {
				key = ""
			}
			l := w.newPublish(key)
			if seed%4 >= 2 { // Each key counts its own ids, so the keys share them.
				published[key]++
				l.Mid = fmt.Sprint(published[key])
			}
			if r.IntN(5) == 0 {
				l.Value = nil
			}
			if w.attemptWithoutAck(l, r.IntN(3) > 0, off()); r.IntN(8) == 0 {
				l.Tried = &port.Attempts{}
			}
			open = append(open, l)
		case step == 3 && len(open) > 0:
			w.attemptWithoutAck(open[r.IntN(len(open))], r.IntN(2) == 0, off())
		case step == 4 && len(open) > 0:
			answer(open[0])
			open = open[1:]
		case step == 5 && floods < 2:
			floods++
			w.publishOthers(many - r.IntN(100))
		case step == 6:
			w.advance([]time.Duration{time.Minute, 6 * time.Minute, 3 * time.Hour}[r.IntN(3)])
			w.publishOthers(r.IntN(5))
		case step == 7 && r.IntN(2) == 0:
			w.replaceFromSnapshot(r.IntN(2))
		case step == 7:
			w.nodes[r.IntN(2)].TakeLead()
		// Another producer writes, and its clock may be far ahead.
		case step == 8:
			w.each(func(tp bridge.TopicPartition) {
				ts := time.Now().Add(time.Duration(r.IntN(2)) * 100 * time.Hour).UnixMilli()
				w.Do(func() { w.Part(tp).Append(bridge.Record{Key: []byte("k0"), Value: []byte("b"), Timestamp: ts}) })
			})
		case step == 9 && w.partitions < 3 && r.IntN(4) == 0:
			w.partitions++
			w.announce()
		case step >= 10 && compacts:
			w.each(func(tp bridge.TopicPartition) { w.compact(tp, r) })
		case step == 10 && expires:
			w.each(func(tp bridge.TopicPartition) {
				w.Evict(tp, max(w.startOf(tp), bridge.Offset(r.Int64N(int64(w.EndOf(tp))+1))))
			})
		}
		w.waitConsumed()
	}
	for _, l := range open {
		answer(l)
	}
}

func (w *cluster) startOf(tp bridge.TopicPartition) bridge.Offset {
	start, _ := w.Earliest(w.t.Context(), tp)
	return start
}

// compact removes most records whose key has a later record, and the tombstones that are older than a day.
func (w *cluster) compact(tp bridge.TopicPartition, r *rand.Rand) {
	w.Do(func() {
		p, last := w.Part(tp), map[string]bridge.Offset{}
		for _, rec := range p.Records {
			last[string(rec.Key)] = rec.Offset
		}
		var kept []bridge.Record
		for _, rec := range p.Records {
			replaced := rec.Offset < last[string(rec.Key)] && r.IntN(8) > 0
			if !replaced && (rec.Value != nil || time.Since(time.UnixMilli(rec.Timestamp)) < 24*time.Hour) {
				kept = append(kept, rec)
			}
		}
		p.Records = kept
	})
}
