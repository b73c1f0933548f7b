package delivery_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// winners is a fake bridge.Ranks. It maps each conflicting key to the partition that has its newest record.
type winners struct{ sync.Map }

func (*winners) Contested() bool { return true }
func (*winners) Cached()         {}

func (w *winners) Rank(partition int32, key []byte, _ bool) bridge.Rank {
	switch winner, ok := w.Load(string(key)); {
	case !ok:
		return bridge.RankAlone
	case winner == partition:
		return bridge.RankWins
	}
	return bridge.RankLoses
}

// withConflicts returns a server whose topic has two partitions, and the fake that resolves their conflicts.
func withConflicts(t *testing.T) (*edgetest.Edge, *winners) {
	e, w := edgetest.NewWithState(t, cache.Config{}, nil), new(winners)
	e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true, Scattered: true})
	e.Node.Ranks = w
	return e, w
}

// A client with state does not get a record whose key has a newer one in another partition. One without
// state gets every record.
func TestLosersAreNotSent(t *testing.T) {
	e, w := withConflicts(t)
	c, plain := e.Dial(), e.Dial()
	c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
	plain.Send(`{"op":"sub","subject":"/orders/*"}`)
	new(edgetest.Holder).UntilLive(c)
	new(edgetest.Holder).UntilLive(plain)
	w.Store("a", int32(1))
	e.Node.Put("orders", 0, []byte("a"), []byte("1"))
	e.Node.Put("orders", 0, []byte("b"), []byte("2"))
	if m, other := c.Next(), plain.Next(); m.Subject != "/orders/b" || other.Subject != "/orders/a" {
		t.Errorf("with state %s, without %s", m.Raw, other.Raw)
	}
}

// The client is told that a key no longer matches its filter even though the key's previous record in that
// partition did not match either, because the client has the key from another partition.
func TestKeyOfAnotherPartitionLeavesAFilter(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, w := withConflicts(t)
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,"filter":"state=open"}`)
		new(edgetest.Holder).UntilLive(c)
		for i, state := range []string{"paid", "open", "paid"} {
			w.Store("a", int32(i%2))
			e.Node.Put("orders", int32(i%2), []byte("a"), []byte(`{"state":"`+state+`"}`))
			if m := c.Next(); m.Null != (state == "paid") {
				t.Fatalf("record %d: %s", i, m.Raw)
			}
		}
	})
}

// A key gets a newer record in another partition while the snapshot is read, so the snapshot skips it. `live`
// must wait for the newer record, even if that partition had caught up and is waiting for its conflation
// interval.
func TestLiveWaitsForTheWinner(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, w := withConflicts(t)
		e.Node.Put("orders", 0, []byte("a"), []byte("1"))
		e.Node.OnStateRead = sync.OnceFunc(func() {
			e.Node.Put("orders", 1, []byte("b"), []byte("2"))
			time.Sleep(time.Millisecond)
			w.Store("a", int32(1))
			e.Node.Put("orders", 1, []byte("a"), []byte("3"))
		})
		c, h := e.Dial(), new(edgetest.Holder)
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,"conflate_ms":5000}`)
		if h.UntilLive(c); h.Held["/orders/a"] != "3" {
			t.Errorf("live with %v", h.Held)
		}
	})
}

// Conflation skips a record in favour of a newer one that arrived after the subscription began. `live` must
// wait for the newer one, even though sending takes several flushes.
func TestLiveWaitsForTheEndOfARound(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, large := edgetest.NewWithState(t, cache.Config{}, nil), []byte(`"`+strings.Repeat("x", 300<<10)+`"`)
		c, h := e.Dial(), &edgetest.Holder{Held: map[string]string{}}
		c.Send(`{"op":"sub","subject":"/one/*"}`)
		h.UntilLive(c)
		// The client does not read, so the first conflation pass starts late.
		for range 20 {
			e.Node.Put("one", 0, []byte("k"), large)
		}
		e.Node.Put("orders", 0, []byte("a"), []byte("1"))
		e.Node.Put("orders", 0, []byte("a"), []byte("2"))
		time.Sleep(time.Second)
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,"conflate_ms":100,"resume":[[0,1,1]]}`)
		time.Sleep(time.Second)
		for _, key := range []string{"b", "c", "d"} {
			e.Node.Put("orders", 0, []byte(key), large)
		}
		e.Node.Put("orders", 0, []byte("a"), []byte("3"))
		if h.UntilLive(c); h.Held["/orders/a"] != "3" {
			t.Errorf("live with a=%s", h.Held["/orders/a"])
		}
	})
}

// Only the subscriptions that cover an invalidated key are ended, and one that is still being set up does not
// miss the invalidation.
func TestOutdatedKeys(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, nil)
		clients := map[*edgetest.Client]bool{}
		for sub, ends := range map[string]bool{
			`"/orders/*","state":true`: true, `"/orders/anna/*","state":true,"filter":"a=1"`: true, `"/orders/anna/1","state":true`: true,
			`"/orders/ben/*","state":true`: false, `"/orders/anna/*"`: false,
		} {
			c := e.Dial()
			c.Send(`{"op":"sub","subject":%s}`, sub)
			new(edgetest.Holder).UntilLive(c)
			clients[c] = ends
		}
		e.Server.Outdated("orders", [][]byte{[]byte("anna/1")})
		e.Node.Put("orders", 0, []byte("ben/1"), []byte("1"))
		e.Node.Put("orders", 0, []byte("anna/2"), []byte("1"))
		for c, ends := range clients {
			if m := c.Next(); (m.Op == "unsubbed") != ends {
				t.Error(m.Raw)
			}
		}
		e.Node.Lists = 0
		e.Node.OnState = func(bridge.StateQuery) {
			if e.Node.Lists == 1 {
				e.Server.Outdated("orders", [][]byte{[]byte("carl/1")})
			}
		}
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/orders/carl/*","state":true}`)
		if new(edgetest.Holder).UntilLive(c); e.Node.Lists != 2 {
			t.Errorf("%d lists", e.Node.Lists)
		}
	})
}

// A client whose keys do not change still gets a newer position now and then. Otherwise it would resume from a
// position whose tombstones the index has forgotten.
func TestQuietStateGetsItsPosition(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, nil)
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/orders/anna/*","state":true}`)
		new(edgetest.Holder).UntilLive(c)
		for range 10_001 {
			e.Node.Put("orders", 0, []byte("ben/1"), nil)
		}
		time.Sleep(15 * time.Second)
		c.Expect(`{"op":"at","subject":"/orders/anna/*","at":[[0,1,10001]]}`)
	})
}
