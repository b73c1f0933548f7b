package wsedge_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A backfillingNode has an index that covers only the key "lobby" until the backfill is done. It names no records.
type backfillingNode struct {
	*edgetest.Node
	done time.Time
}

func (n backfillingNode) Earlier(_ context.Context, _ bridge.TopicPartition, key []byte, at bridge.Position, _ int) (port.Earlier, error) {
	if string(key) != "lobby" && time.Now().Before(n.done) {
		return port.Earlier{From: at, Stops: true, Limited: port.LastBackfilling}, nil
	}
	return port.Earlier{From: at, Stops: true}, nil
}

func newBackfilling(t *testing.T, takes time.Duration) *edgetest.Edge {
	return edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.Backend = backfillingNode{c.Backend.(*edgetest.Node), time.Now().Add(takes)}
	})
}

// The crowd has more searches than there are permits. The lobby used to wait until their three seconds were over.
func TestSearchThatWaitsForABackfillDelaysNoOther(t *testing.T) {
	for takes, limited := range map[time.Duration]bool{2 * time.Second: false, time.Hour: true} {
		simnet.Bubble(t, func(t *testing.T) {
			e, began := newBackfilling(t, takes), time.Now()
			var crowd []*edgetest.Client
			for i := range 150 {
				crowd = append(crowd, e.Dial())
				crowd[i].Send(`{"op":"sub","subject":"/one/new%d","last":50}`, i)
			}
			time.Sleep(700 * time.Millisecond)
			anna, asked := e.Dial(), time.Now()
			anna.Send(`{"op":"sub","subject":"/one/lobby","last":20}`)
			if m := anna.Next(); m.Op != "subbed" || time.Since(asked) > 50*time.Millisecond {
				t.Errorf("the lobby got %s after %v", m.Raw, time.Since(asked))
			}
			for _, c := range crowd {
				m := c.Next()
				if m.Op != "subbed" || strings.Contains(m.Raw, `"last_limited":"index"`) != limited || time.Since(began) > 3100*time.Millisecond {
					t.Fatalf("with a backfill of %v, a new room got %s after %v", takes, m.Raw, time.Since(began))
				}
			}
		})
	}
}

// Large pages have a second permit, of which there are eight. While they wait, the node counts their memory.
func TestLargePageThatWaitsForABackfillDelaysNoOther(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const pages, size = 8, 200 << 10
		e := newBackfilling(t, time.Hour)
		for _, key := range []string{"new", "lobby"} {
			e.Node.Put("one", 0, []byte(key), fmt.Appendf(nil, "%q", strings.Repeat("x", size)))
		}
		var crowd sync.WaitGroup
		for range pages {
			crowd.Go(func() {
				if resp, body := e.Get("/history/one/new?last=2"); resp.Header.Get("Tidewire-Last-Limited") != "index" || len(body) < size {
					t.Errorf("a page has %d bytes, and the headers %v", len(body), resp.Header)
				}
			})
		}
		time.Sleep(700 * time.Millisecond)
		held, asked := &e.Server.Parts().Limits.Held, time.Now()
		if n := held.Load(); n < pages*size {
			t.Errorf("%d bytes count while the pages wait", n)
		}
		if _, body := e.Get("/history/one/lobby?last=2"); len(body) < size || time.Since(asked) > 50*time.Millisecond {
			t.Errorf("the lobby got %d bytes after %v", len(body), time.Since(asked))
		}
		crowd.Wait()
		edgetest.Until(t, "free memory", func() bool { return held.Load() == 0 })
	})
}

// The clients send a sub and an unsub together to learn where a subscription starts. The unsub used to end the sub's
// wait for the backfill, so a second view of a room opened empty.
func TestUnsubShortensNoAnswerAndBlocksNothing(t *testing.T) {
	for takes, isLimited := range map[time.Duration]bool{2 * time.Second: false, time.Hour: true} {
		simnet.Bubble(t, func(t *testing.T) {
			e := newBackfilling(t, takes)
			putNumbers(e, 0, 1, 2)
			c := e.Dial()
			c.Send(`{"op":"sub","id":1,"subject":"/one/k","last":50}`)
			c.Send(`{"op":"unsub","id":2,"subject":"/one/k"}`)
			c.Send(`{"op":"pub","id":3,"subject":"/one/k","data":3}`)
			c.Send(`{"op":"sub","id":4,"subject":"/one/k"}`)
			c.Send(`{"op":"unsub","id":5,"subject":"/one/k"}`)
			c.Send(`{"op":"unsub","id":6,"subject":"/one/k"}`)
			c.Send(`{"op":"sub","id":7,"subject":"/one/k","last":1}`)
			c.Send(`{"op":"sub","id":8,"subject":"/one/lobby","last":1}`)
			c.Send(`{"op":"ping","id":9}`)
			var ids []int
			var answers []string
			for len(ids) < 9 {
				m := c.Next()
				var answer struct{ ID int }
				if json.Unmarshal([]byte(m.Raw), &answer); answer.ID == 0 {
					continue
				}
				ids, answers = append(ids, answer.ID), append(answers, m.Op)
				if answer.ID == 1 && strings.Contains(m.Raw, `"last_limited":"index"`) != isLimited {
					t.Errorf("with a backfill of %v, the sub got %s", takes, m.Raw)
				}
			}
			slices.Sort(ids[:3])
			want := []string{"subbed", "unsubbed", "subbed", "unsubbed", "error", "subbed"}
			if !slices.Equal(ids, []int{3, 8, 9, 1, 2, 4, 5, 6, 7}) || !slices.Equal(answers[3:], want) || slices.Contains(answers[:3], "error") {
				t.Errorf("the ops %v got %v", ids, answers)
			}
		})
	}
}
