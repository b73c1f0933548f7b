package tidewire_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// holding is the map that an application keeps from a subscription with State.
type holding struct {
	sub  *tidewire.Subscription
	fits func(n int) bool
	mu   sync.Mutex
	now  map[string]string
	live bool
	err  error // why the subscription has ended
}

func hold(wg *sync.WaitGroup, sub *tidewire.Subscription, fits func(n int) bool, pause time.Duration) *holding {
	h := &holding{sub: sub, fits: fits, now: map[string]string{}}
	wg.Go(func() {
		for item, err := range sub.All(context.Background()) {
			h.mu.Lock()
			if h.err = err; err != nil {
				h.mu.Unlock()
				return
			}
			switch item := item.(type) {
			case *tidewire.Record:
				if item.Null {
					delete(h.now, item.Subject)
				} else {
					h.now[item.Subject] = string(item.Data)
				}
			case *tidewire.Live:
				h.live = true
			}
			h.mu.Unlock()
			time.Sleep(pause)
		}
	})
	return h
}

func (h *holding) has(want map[string]string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.live && maps.Equal(h.now, want)
}

// filters has conditions on {"n":…}, and which values fit them.
var filters = []struct {
	text string
	fits func(n int) bool
}{
	{"", func(int) bool { return true }},
	{"n>=500", func(n int) bool { return n >= 500 }},
	{"n>=300,n<700", func(n int) bool { return n >= 300 && n < 700 }},
	{"n=7|8", func(n int) bool { return n == 7 || n == 8 }},
}

// stateOf returns the current state of the records that fit.
func stateOf(records []tidewiretest.Record, subject string, fits func(n int) bool) map[string]string {
	state := map[string]string{}
	for _, r := range records {
		prefix, pattern := strings.CutSuffix(subject, "*")
		if strings.Count(r.Subject, "/") > 1 && (r.Subject == subject || pattern && strings.HasPrefix(r.Subject, prefix)) {
			state[r.Subject] = strings.TrimPrefix(string(r.Value), `"data":`)
			var value struct{ N int }
			if json.Unmarshal([]byte(state[r.Subject]), &value) != nil || !fits(value.N) { // it does not fit, or was deleted
				delete(state, r.Subject)
			}
		}
	}
	return state
}

// Whatever the nodes do, the application's map is the current state of the topic.
func TestApplicationHasTheStateOfTheTopic(t *testing.T) {
	subjects := []string{"/t/*", "/t/a/*", "/t/a/1", "/t/b", "/t/none"}
	keys := []string{"/t/a/1", "/t/a/2", "/t/a/3", "/t/b", "/t/c", "/t"}
	for seed := range race.Less[uint64](20, 5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel() // it mostly waits
			pick := rand.New(rand.NewPCG(seed, seed))
			var mu sync.Mutex
			answers, wild := rand.New(rand.NewPCG(seed, 1)), true
			cluster := &tidewiretest.Cluster{Partitions: 3, OnOp: func(op *tidewiretest.Op) any {
				mu.Lock()
				defer mu.Unlock()
				if op.Op != "sub" || !wild {
					return nil
				}
				if answers.IntN(6) == 0 {
					return map[string]any{"op": "error", "id": op.ID, "code": "unavailable", "message": "", "retry_ms": 1}
				}
				return nil
			}}
			c := start(t, cluster, 2, nil)
			var wg sync.WaitGroup
			t.Cleanup(wg.Wait)
			defer c.Close()
			var all []*holding
			grows := pick.IntN(60)
			for step := range 60 {
				if len(all) < 8 && pick.IntN(5) == 0 {
					opts := tidewire.SubOptions{State: true, Buffer: 16}
					if pick.IntN(4) == 0 {
						opts.Conflate = 3 * time.Millisecond
					}
					f := filters[pick.IntN(len(filters))]
					opts.Filter = f.text
					all = append(all, hold(&wg, subscribe(t, c, subjects[pick.IntN(len(subjects))], opts), f.fits, time.Duration(pick.IntN(2))*100*time.Microsecond))
				}
				for range pick.IntN(30) {
					i := pick.IntN(len(keys))
					partition := int32(i) % 3
					if step >= grows && i%2 == 1 { // some keys move when the topic grows, and their old records stay
						partition = int32(i+1) % 3
					}
					if pick.IntN(4) == 0 {
						cluster.AppendRaw(keys[i], partition, `"null":true`)
					} else {
						cluster.Append(keys[i], partition, map[string]int{"n": pick.IntN(1000)})
					}
				}
				switch pick.IntN(12) {
				case 0, 1:
					cluster.Node(pick.IntN(2)).Cut()
				case 2:
					cluster.Forget()
				}
			}
			mu.Lock()
			wild = false
			mu.Unlock()
			defer func() {
				for _, h := range all {
					if want := stateOf(cluster.Records(), h.sub.Subject(), h.fits); !h.has(want) {
						h.mu.Lock()
						t.Logf("%s: live: %v, error: %v; it has %v, want %v", h.sub.Subject(), h.live, h.err, h.now, want)
						h.mu.Unlock()
					}
				}
			}()
			eventually(t, "each has the state", func() bool {
				for _, h := range all {
					if !h.has(stateOf(cluster.Records(), h.sub.Subject(), h.fits)) {
						return false
					}
				}
				return true
			})
		})
	}
}

func TestStateAndRecordsOfOneTopic(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	c := start(t, cluster, 1, nil)
	cluster.Append("/orders/1", 0, "new")
	cluster.Append("/orders/2", 0, "new")
	cluster.Append("/orders/1", 0, "paid")
	log := subscribe(t, c, "/orders/*", tidewire.SubOptions{History: -1})
	state := subscribe(t, c, "/orders/*", tidewire.SubOptions{State: true})
	for _, want := range []string{`"new"`, `"new"`, `"paid"`} {
		if r := next[*tidewire.Record](t, log); string(r.Data) != want {
			t.Errorf("record %s", r.Frame)
		}
	}
	for _, want := range []string{"/orders/2", "/orders/1"} {
		if r := next[*tidewire.Record](t, state); r.Subject != want {
			t.Errorf("state %s", r.Frame)
		}
	}
	next[*tidewire.Live](t, state)
	if state.Vector() != nil {
		t.Error("the subscription has a vector, which is useless without the map that the application had")
	}
	one := subscribe(t, c, "/orders/1", tidewire.SubOptions{State: true})
	if r := next[*tidewire.Record](t, one); string(r.Data) != `"paid"` {
		t.Errorf("one %s", r.Frame)
	}
	if n := cluster.Node(0).Conns(); n != 2 {
		t.Errorf("%d connections", n)
	}
	c.Close()
	eventually(t, "both connections have ended", func() bool { return cluster.Node(0).Conns() == 0 })
}
