package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

func lagSince(e *edgetest.Edge, at time.Time) {
	e.Node.Lock()
	defer e.Node.Unlock()
	e.Node.LagsSince = at
}

func TestListsAreStaleWhileTheNodeLags(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		list, plain := dialPhone(t, e, fastLink), dialPhone(t, e, fastLink)
		list.subscribe(priceList)
		plain.subscribe(`"/prices/*"`)
		lagSince(e, time.Now())
		took := list.await("stale")
		if behind := list.all("stale")[0].Behind; took > 12*time.Second || behind < 10_000 || behind > took.Milliseconds() {
			t.Errorf("stale came after %v, with behind_ms %d", took, behind)
		}
		time.Sleep(time.Minute)

		lagSince(e, time.Now().Add(-20*time.Second))
		if resp, _ := e.Get("/state?subject=/prices/*"); !strings.HasPrefix(resp.Header.Get("Tidewire-Behind-Ms"), "200") {
			t.Errorf("GET /state has the headers %v", resp.Header)
		}
		stream := e.Source("", "subject", "/prices/*", "state", "true")
		for _, event := range []string{"subbed", "stale", "live"} {
			stream.Want(event)
		}
		time.Sleep(2 * time.Second)
		if n := e.Metric("tidewire_stale_lists", ""); n != 2 {
			t.Errorf("the metric has %v stale lists", n)
		}

		lagSince(e, time.Time{})
		atMost(t, "fresh", list.await("fresh"), 1500*time.Millisecond)
		stream.Want("fresh")
		if len(list.all("stale")) != 2 || len(plain.all("stale")) != 0 || e.Metric("tidewire_stale_lists", "") != 0 {
			t.Errorf("the list got %v, and the plain subscription %v", list.all("stale"), plain.all("stale"))
		}
	})
}

func TestListThatIsTooLargeForItsLinkIsStale(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		stop := feed(t, e, "prices", 400)
		p.await("stale")
		for _, a := range p.all("msg") {
			if a.age() > 13*time.Second {
				t.Fatalf("a change that was %v old came before stale", a.age())
			}
		}
		time.Sleep(30 * time.Second)
		if len(p.all("fresh")) > 0 {
			t.Error("the list was called fresh while it was behind")
		}
		stop()
		p.await("fresh")
		rows := len(p.all("msg"))
		time.Sleep(10 * time.Second)
		if len(p.all("msg")) != rows {
			t.Error("old changes came after fresh")
		}
	})
}

func TestListIsNotStaleWithinItsInterval(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList + `,"conflate_ms":20000`)
		p.subscribe(`"/one/*"`)
		for range 100 {
			putRow(e, "prices", "k", 0)
			putRow(e, "one", "k", 0)
			time.Sleep(500 * time.Millisecond)
		}
		if got := p.all("stale"); len(got) > 0 {
			t.Error(got)
		}
	})
}

func TestOnlyBusyListsHaveADeadline(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = time.Hour })
		began := time.Now()
		list, plain := dialPhone(t, e, fastLink), dialPhone(t, e, fastLink)
		list.subscribe(priceList)
		plain.subscribe(`"/prices/*"`)
		for range 5 {
			putRow(e, "prices", "k", 0)
			time.Sleep(7 * time.Second)
		}
		if got := list.all("hb"); len(got) > 0 {
			t.Fatalf("single changes have caused %v", got)
		}
		last := time.Now()
		for range 30 {
			putRow(e, "prices", "k", 0)
			time.Sleep(300 * time.Millisecond)
		}
		ended := time.Now()
		time.Sleep(time.Minute)
		beats := list.all("hb")
		for i, hb := range beats {
			isLast := i == len(beats)-1
			transit := hb.at.Sub(began).Milliseconds() - hb.Elapsed
			if hb.at.Sub(last) > 2200*time.Millisecond || isLast && hb.Timeout != 0 || !isLast && (hb.Timeout != 10_000 || transit > 150) {
				t.Errorf("heartbeat %d came after %v, with the timeout %d and %d ms in transit", i, hb.at.Sub(last), hb.Timeout, transit)
			}
			last = hb.at
		}
		if d := last.Sub(ended); d < 0 || d > 4*time.Second || len(plain.all("hb")) > 0 {
			t.Errorf("the last heartbeat came %v after the last change; the plain subscription got %v", d, plain.all("hb"))
		}
	})
}

func TestDeadlineComesBeforeItIsNeeded(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		large, busy := dialPhone(t, e, slowLink), dialPhone(t, e, fastLink)
		large.subscribe(`"/orders/*","state":true`)
		busy.subscribe(`"/prices/k0","state":true`)
		putRow(e, "orders", "k", 400_000)
		feed(t, e, "prices", 8)
		time.Sleep(time.Second)
		for _, p := range []*phone{large, busy} {
			if got := p.all("hb"); len(got) != 1 || got[0].Timeout == 0 {
				t.Errorf("the first second had the heartbeats %v", got)
			}
		}
	})
}

// The welcome may have been held up, so the client needs another message to measure delays against.
func TestLateFirstListBeginsWithAHeartbeat(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		putRow(e, "prices", "k", 10_000)
		p := dialPhone(t, e, slowLink)
		time.Sleep(7 * time.Second)
		p.subscribe(priceList)
		time.Sleep(10 * time.Second)
		beats := p.all("hb")
		if len(beats) < 2 || beats[0].Timeout == 0 || beats[0].at.After(p.all("msg")[0].at) || beats[len(beats)-1].Timeout != 0 {
			t.Errorf("the heartbeats are %v", beats)
		}
	})
}

// A proxy takes a whole burst at once, so the deadline must come near its start.
func TestBurstOnAnEventStreamHasADeadline(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		stream := e.Source("", "subject", "/prices/*", "state", "true")
		stream.Want("subbed")
		stream.Want("live")
		for i := range 200 {
			putRow(e, "prices", fmt.Sprint(i), 1000)
		}
		for range 40 {
			if event, _ := stream.Read(); strings.Contains(fmt.Sprint(event), "timeout_ms") {
				return
			}
		}
		t.Error("40 KB came without a deadline")
	})
}

// The records that a node gets after a lag are already old, however briefly they have waited for the client.
func TestListIsStaleUntilItHasWhatTheNodeHadMissed(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		lagSince(e, time.Now().Add(-time.Minute))
		p.await("stale")
		const missed = 60
		for i := range missed {
			putRow(e, "prices", fmt.Sprint(i), 1000)
		}
		lagSince(e, time.Time{})
		p.await("fresh")
		got := len(p.all("msg"))
		if got != missed {
			t.Errorf("fresh came after %d of %d old changes", got, missed)
		}
	})
}

// The last deadline was calculated without the new list, which would be 18 seconds old by then.
func TestListThatBeginsBehindShortensTheDeadline(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 1)
		p.await("hb")
		lagSince(e, time.Now().Add(-8*time.Second))
		p.subscribe(`"/prices/other","state":true`)
		time.Sleep(100 * time.Millisecond)
		beats := p.all("hb")
		last := beats[len(beats)-1]
		if last.Timeout == 0 || last.Timeout > 6000 {
			t.Errorf("the last heartbeat has the timeout %d", last.Timeout)
		}
	})
}

// The cache has lost the list's next record whenever a replay has been sent, so all changes come from replays.
func TestListThatOnlyReplaysIsNotStale(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{Budget: 16 << 10, SegmentBytes: 2 << 10}, nil)
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 60)
		atMost(t, "the oldest row", p.oldestRow(20*time.Second), 8*time.Second)
		if len(p.all("stale")) > 0 {
			t.Errorf("the list was called %d ms behind", p.all("stale")[0].Behind)
		}
	})
}

// A client applies no change between a null and the next `at`, which replays can delay for long.
func TestListAgesUntilItsMovesEnd(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{Budget: 16 << 10, SegmentBytes: 2 << 10}, nil)
		e.Node.SetTopic("queue", bridge.TopicView{Partitions: 1, Exposed: true, State: true, Scattered: true, Sorted: port.SortedKeys{KeyAt: 1}})
		p := dialPhone(t, e, slowLink)
		p.subscribe(`"/queue/*","state":true`)
		stop := feed(t, e, "queue", 60)
		time.Sleep(3 * time.Second)
		e.Node.Put("queue", 0, []byte("k0"), nil)
		ended := len(p.all("at"))
		time.Sleep(15 * time.Second)
		if len(p.all("at")) != ended || len(p.all("stale")) == 0 {
			t.Fatalf("%d moves have ended, and stale came %d times", len(p.all("at"))-ended, len(p.all("stale")))
		}
		stop()
		p.await("fresh")
	})
}
