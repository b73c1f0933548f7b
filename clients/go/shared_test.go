package tidewire_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// reading is a subscription and what it got: records by partition, because partitions have no order
// among each other.
type reading struct {
	sub *tidewire.Subscription
	mu  sync.Mutex
	got [3][]uint64
	gap string
}

func read(wg *sync.WaitGroup, sub *tidewire.Subscription, pause time.Duration) *reading {
	r := &reading{sub: sub}
	wg.Go(func() {
		for item, err := range sub.All(context.Background()) {
			if err != nil {
				return
			}
			r.mu.Lock()
			switch item := item.(type) {
			case *tidewire.Record:
				r.got[item.Position.Partition] = append(r.got[item.Position.Partition], item.Position.Seqno)
			case *tidewire.Gap:
				r.gap = item.Reason
			}
			r.mu.Unlock()
			time.Sleep(pause)
		}
	})
	return r
}

func (r *reading) have() [3][]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return [3][]uint64{slices.Clone(r.got[0]), slices.Clone(r.got[1]), slices.Clone(r.got[2])}
}

// Subscriptions of one client that can receive the same records share a subscription on the server,
// unless their filters differ. The application must not notice. So each must get the same as an
// equal subscription on its own client.
func TestOneClientGetsWhatSeparateClientsGet(t *testing.T) {
	subjects := []string{"/t", "/t/a", "/t/b", "/t/x/1", "/t/x/2", "/t/x/*", "/t/*"}
	for seed := range race.Less[uint64](12, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel() // it mostly waits
			pick := rand.New(rand.NewPCG(seed, seed))
			cluster := &tidewiretest.Cluster{Partitions: 3}
			one := start(t, cluster, 1, nil)
			var wg sync.WaitGroup
			t.Cleanup(wg.Wait)
			var clients []*tidewire.Client
			defer func() {
				one.Close()
				for _, c := range clients {
					c.Close()
				}
			}()
			var open, all [][2]*reading
			publish := func(n int) {
				for range n {
					i := pick.IntN(5)
					cluster.Append(subjects[i], int32(i%3), map[string]int{"n": pick.IntN(1000)})
				}
			}
			publish(pick.IntN(20))
			for range 20 {
				for range pick.IntN(4) {
					subject, opts := subjects[pick.IntN(len(subjects))], tidewire.SubOptions{History: []int{0, 1, 3, 10, -1}[pick.IntN(5)]}
					if len(open) > 0 && pick.IntN(4) == 0 {
						opts.Resume = open[pick.IntN(len(open))][0].sub.Vector()
					}
					if seed%2 == 0 {
						opts.Filter, opts.Left = filters[pick.IntN(3)].text, pick.IntN(2) == 0
					}
					pause := time.Duration(0)
					if seed%3 == 0 && pick.IntN(2) == 0 {
						opts.Buffer, pause = 16, time.Millisecond
					}
					own, err := tidewire.New(tidewire.Config{Nodes: cluster.Addrs(), BackoffBase: time.Millisecond, BackoffMax: 20 * time.Millisecond})
					if err != nil {
						t.Fatal(err)
					}
					clients = append(clients, own)
					pair := [2]*reading{read(&wg, subscribe(t, one, subject, opts), pause), read(&wg, subscribe(t, own, subject, opts), pause)}
					open, all = append(open, pair), append(all, pair)
				}
				for n := pick.IntN(3); n > 0 && len(open) > 0; n-- {
					i := pick.IntN(len(open))
					open[i][0].sub.Close()
					open[i][1].sub.Close()
					open = slices.Delete(open, i, i+1)
				}
				publish(pick.IntN(30))
				if pick.IntN(8) == 0 {
					cluster.Node(0).Cut()
				}
			}
			eventually(t, "all has come", func() bool {
				return !slices.ContainsFunc(open, func(pair [2]*reading) bool { return !complete(cluster, pair[0]) || !complete(cluster, pair[1]) })
			})
			for _, pair := range all {
				a, b := pair[0].have(), pair[1].have()
				for p := range a {
					n := min(len(a[p]), len(b[p])) // a subscription that was closed early may have got less than the other one
					if slices.ContainsFunc(open, func(o [2]*reading) bool { return o == pair }) {
						n = max(len(a[p]), len(b[p]))
					}
					if !slices.Equal(a[p][:min(n, len(a[p]))], b[p][:min(n, len(b[p]))]) {
						t.Errorf("%s, partition %d:\n%v\n%v", pair[0].sub.Subject(), p, a[p], b[p])
					}
				}
				if pair[0].gap != pair[1].gap {
					t.Errorf("%s: gap %q and %q", pair[0].sub.Subject(), pair[0].gap, pair[1].gap)
				}
			}
		})
	}
}

// complete reports whether a subscription has got the last record that is for it.
func complete(cluster *tidewiretest.Cluster, r *reading) bool {
	vector := r.sub.Vector()
	for _, record := range cluster.Records() {
		prefix, pattern := strings.CutSuffix(r.sub.Subject(), "/*")
		if record.Subject != r.sub.Subject() && (!pattern || !strings.HasPrefix(record.Subject, prefix+"/") && (record.Subject != prefix || strings.Count(prefix, "/") > 1)) {
			continue
		}
		if at, ok := vector.At(record.Partition); !ok || (tidewire.Position{Epoch: record.Epoch, Seqno: record.Seqno}).After(at) {
			return false
		}
	}
	return true
}

func TestManySubscriptionsToOneSubject(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	c := start(t, cluster, 1, nil)
	for i := range 5 {
		cluster.Append("/t/a", 0, i)
	}
	var subs []*tidewire.Subscription
	for _, history := range []int{0, 1, 3, -1, 0} {
		subs = append(subs, subscribe(t, c, "/t/a", tidewire.SubOptions{History: history}))
	}
	const interval = 200 * time.Millisecond
	begun := time.Now()
	slow := subscribe(t, c, "/t/a", tidewire.SubOptions{History: -1, Conflate: interval})
	subscribe(t, c, "/t/*", tidewire.SubOptions{History: -1})
	cluster.Append("/t/a", 0, 5)
	for i, want := range []int{0, 1, 3, 5, 0} {
		for n := 0; ; {
			item, err := subs[i].Next(deadline(t))
			if err != nil {
				t.Fatal(err)
			}
			if r, ok := item.(*tidewire.Record); ok {
				if n++; r.Position.Seqno == 6 {
					if n != want+1 {
						t.Errorf("subscription %d got %d records", i, n)
					}
					break
				}
			}
		}
	}
	if n := cluster.Node(0).Conns(); n != 1 {
		t.Errorf("%d connections", n)
	}
	// With conflation there is at most one record in an interval, and the last one is the newest.
	// A record may have waited to be read, so the intervals count from the subscription.
	for earlier := time.Duration(0); ; {
		item, err := slow.Next(deadline(t))
		if err != nil {
			t.Fatal(err)
		}
		if r, ok := item.(*tidewire.Record); ok {
			if time.Since(begun) < earlier*interval {
				t.Error("two records in one interval")
			}
			if earlier++; r.Position.Seqno == 6 {
				break
			}
		}
	}
	slow.Close()
	if _, err := slow.Next(deadline(t)); !errors.Is(err, tidewire.ErrClosed) {
		t.Error(err)
	}
}
