package dedup_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sort"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// wireBytes is what each record of a slowBroker takes on the wire, and batchRecords how many are in a batch.
const (
	wireBytes    = 1000
	batchRecords = 16
)

// A slowBroker delays each fetch. Like a real broker it returns whole batches, up to a megabyte, even beyond
// the end of the requested range.
type slowBroker struct {
	*cluster
	delay time.Duration
	sent  atomic.Int64
}

func (k *slowBroker) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	if err := mono.Sleep(ctx, k.delay); err != nil {
		return err
	}
	most := 1 << 20
	if r.Bytes > 0 {
		most = min(most, r.Bytes)
	}
	if r.One {
		most = 1
	}
	f := bridge.Fetched{TP: r.TP, From: r.From, Leader: bridge.NoLeaderEpoch}
	k.Locked(func() {
		p := k.Part(r.TP)
		first := r.From - r.From%batchRecords
		f.Next = min(p.End, first+bridge.Offset(max(1, most/wireBytes/batchRecords)*batchRecords))
		f.Bytes = int(f.Next-first) * wireBytes
		if r.To >= 0 {
			f.Next = min(f.Next, r.To)
		}
		f.Records = p.Records[f.From:f.Next]
	})
	k.sent.Add(int64(f.Bytes))
	if err := emit(f); !errors.Is(err, bridge.ErrStop) {
		return err
	}
	return nil
}

// Many phones disconnect within a minute, each with a publish in flight, and half of these publishes reach
// Kafka. Then all phones retry at once. The searches must share their fetches, and each must finish even if
// fetches are so slow that its permit comes just before its deadline.
func TestThunderingHerdOfRetries(t *testing.T) {
	for _, c := range []herd{
		{phones: 500, cached: true, fetch: 5 * time.Millisecond, ago: time.Hour},
		{phones: 500, fetch: 200 * time.Millisecond, ago: time.Hour},
		{phones: 500, fetch: 4 * time.Second, ago: time.Hour},
		{phones: 500, fetch: 200 * time.Millisecond, ago: time.Minute, publishOnly: true},
		{phones: 5000, cached: true, fetch: 200 * time.Millisecond, ago: time.Hour},
		{phones: 5000, fetch: 200 * time.Millisecond, ago: time.Hour},
		{phones: 5000, fetch: 200 * time.Millisecond, ago: time.Minute},
		{phones: 5000, fetch: 2500 * time.Millisecond, ago: time.Minute},
	}[:race.Less(8, 2)] {
		t.Run(fmt.Sprintf("%d,cached=%t,hidden=%t,fetch=%v,ago=%v", c.phones, c.cached, c.publishOnly, c.fetch, c.ago), func(t *testing.T) {
			simnet.Bubble(t, c.run)
		})
	}
}

type herd struct {
	phones      int
	cached      bool // whether the record cache reaches back to the attempts
	publishOnly bool // whether the topic is publish-only, so that it has no ledger
	fetch       time.Duration
	ago         time.Duration // the time since the first disconnect
}

// history fills Kafka with the records from five minutes before the first disconnect to ten minutes after it,
// and returns the phones' retries.
func (c herd) history(w *cluster, lost time.Time) (retries []bridge.PublishRequest) {
	var records []bridge.Record
	for at := lost.Add(-5 * time.Minute); at.Before(lost.Add(min(c.ago, 10*time.Minute))); at = at.Add(100 * time.Millisecond) {
		r := MidRecord(0, "other", fmt.Sprint(len(records)))
		r.Timestamp = at.UnixMilli()
		records = append(records, r)
	}
	for i := range c.phones {
		at := lost.Add(time.Minute * time.Duration(i) / time.Duration(c.phones))
		req := Pub("m", fmt.Sprint("phone ", i))
		req.User, req.Key = string(req.Value), req.Value
		req.Tried = &port.Attempts{First: at, Last: at, By: req.User}
		retries = append(retries, req)
		if i%2 == 0 {
			r := MidRecord(0, req.User, req.Mid)
			r.Key, r.Value, r.Timestamp = req.Key, req.Value, at.UnixMilli()
			records = append(records, r)
		}
	}
	sort.SliceStable(records, func(a, b int) bool { return records[a].Timestamp < records[b].Timestamp })
	w.Do(func() {
		for _, r := range records {
			w.Part(Orders0).Append(r)
		}
	})
	w.waitConsumed()
	return retries
}

func (c herd) run(t *testing.T) {
	w := newCluster(t, c.cached)
	kafka := &slowBroker{cluster: w, delay: c.fetch}
	n := w.raft.AddNode(t, w.Kafka, "n3", w.configure, func(cfg *bridge.Config) { cfg.Replayer = kafka })
	w.nodes = append(w.nodes, n)
	w.exposed = !c.publishOnly
	w.announce()
	n.TakeLead()
	lost := time.Now().Add(-c.ago)
	retries := c.history(w, lost)
	w.Do(func() {
		w.OnProduce = func(bridge.TopicPartition, bridge.Record) (bool, error) {
			// The delay makes writes overlap.
			time.Sleep(10 * time.Millisecond)
			return true, nil
		}
	})

	began := time.Now()
	var phones sync.WaitGroup
	r := rand.New(rand.NewPCG(1, 2))
	for i, req := range retries {
		wait := time.Duration(r.Int64N(int64(time.Second)))
		phones.Go(func() {
			for time.Since(began) < 2*time.Minute {
				time.Sleep(wait)
				res, err := n.Publish(t.Context(), req)
				var again *port.SearchingError
				if errors.As(err, &again) {
					wait = again.RetryAfter
					continue
				}
				if err != nil || res.Duplicate != (i%2 == 0) {
					t.Errorf("phone %d: %+v, %v", i, res, err)
				}
				return
			}
			t.Errorf("phone %d has no answer", i)
		})
	}
	phones.Wait()

	copies := make(map[string]int)
	relevantBytes := int64(0)
	w.Locked(func() {
		for _, r := range w.Part(Orders0).Records {
			copies[string(r.Value)]++
			if after := time.UnixMilli(r.Timestamp).Sub(lost); after >= -90*time.Second && after <= 6*time.Minute {
				relevantBytes += wireBytes
			}
		}
	})
	for _, req := range retries {
		if n := copies[string(req.Value)]; n != 1 {
			t.Fatalf("Kafka has the publish of %s %d times", req.User, n)
		}
	}
	sent := kafka.sent.Load()
	t.Logf("answered after %v; Kafka sent %d KB, %.2f times the %d KB of the time in question",
		time.Since(began).Round(100*time.Millisecond), sent/1000, float64(sent)/float64(relevantBytes), relevantBytes/1000)
	if sent > 2*relevantBytes {
		t.Error("that is too much")
	}
}
