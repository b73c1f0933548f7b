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
)

const priceList = `"/prices/*","state":true`

// The link carries a quarter of the changes. The short heartbeat would end a client whose pongs are late.
func TestListIsCurrentOnASlowLink(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = 2 * time.Second })
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		atMost(t, "the oldest row at first", p.oldestRow(5*time.Second), 3500*time.Millisecond)
		atMost(t, "the oldest row", p.oldestRow(20*time.Second), 2*time.Second)
		atMost(t, "a publish", p.publish(), 1500*time.Millisecond)
		if len(p.all("stale")) > 0 {
			t.Error("the list was called stale")
		}
	})
}

func TestListFollowsALinkThatChanges(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		time.Sleep(10 * time.Second)
		p.change(func(l *link) { *l = slowLink })
		atMost(t, "the oldest row when the link slows down", p.oldestRow(12*time.Second), 9*time.Second)
		atMost(t, "the oldest row afterwards", p.oldestRow(10*time.Second), 2*time.Second)
		p.change(func(l *link) { *l = fastLink })
		time.Sleep(3 * time.Second)
		before := len(p.all("msg"))
		time.Sleep(3 * time.Second)
		if got := len(p.all("msg")) - before; got < 299 {
			t.Errorf("%d of 300 changes have arrived on a link that is fast again", got)
		}
	})
}

func TestUploadDoesNotFreezeAList(t *testing.T) {
	for down, limit := range map[int]time.Duration{mbit50: 500 * time.Millisecond, kbit100: 2500 * time.Millisecond} {
		simnet.Bubble(t, func(t *testing.T) {
			e := newListEdge(t, cache.Config{}, nil)
			p := dialPhone(t, e, link{down: down, up: 31_250, roundTrip: 200 * time.Millisecond})
			p.subscribe(priceList)
			feed(t, e, "prices", 8)
			time.Sleep(8 * time.Second)
			for range 2 {
				p.send(`{"op":"pub","id":1,"subject":"/one/a","text":%q}`, strings.Repeat("x", 400_000))
				atMost(t, "the oldest row as it begins", p.oldestRow(time.Second), limit)
				p.change(func(*link) { p.pings = 0 })
				atMost(t, "the oldest row during the upload", p.oldestRow(11*time.Second), limit)
				p.change(func(*link) {
					if p.pings > 1 { // The heartbeat has one.
						t.Errorf("%d pings came while the client could not answer", p.pings)
					}
				})
				atMost(t, "the oldest row after it", p.oldestRow(4*time.Second), limit)
			}
		})
	}
}

// The session reads no pongs while a sub waits for its topic.
func TestSlowOpDoesNotFreezeAList(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		time.Sleep(5 * time.Second)
		e.Node.Lock()
		e.Node.Filling["one"] = make(chan struct{})
		e.Node.Unlock()
		p.send(`{"op":"sub","subject":"/one/*"}`)
		atMost(t, "the oldest row", p.oldestRow(10*time.Second), 500*time.Millisecond)
	})
}

func TestBusySubjectsDoNotStarveAQuietOne(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		e.Node.SetTopic("ticks", bridge.TopicView{Partitions: 32, Exposed: true})
		p := dialPhone(t, e, slowLink)
		p.subscribe(`"/one/reply"`)
		p.subscribe(`"/ticks/*"`)
		p.publish() // This is the request.
		stop := feed(t, e, "ticks", 200)
		time.Sleep(10 * time.Second)
		putRow(e, "one", "reply", 0)
		written := stop()
		time.Sleep(30 * time.Second)
		got := p.all("msg")
		for _, a := range got {
			if a.Subject == "/one/reply" {
				atMost(t, "the reply", a.age(), 1500*time.Millisecond)
			}
		}
		if len(got) != written+1 {
			t.Errorf("subscriptions without state got %d of %d records", len(got), written+1)
		}
	})
}

// A dragged map subscribes to one view after the other.
func TestClosedListSendsNothingMore(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		for i := range 21 * 15 {
			putRow(e, "prices", fmt.Sprintf("%d/%d", i%21, i), 400)
		}
		p := dialPhone(t, e, slowLink)
		for view := range 20 {
			p.send(`{"op":"sub","subject":"/prices/%d/*","state":true}`, view)
			time.Sleep(100 * time.Millisecond)
			p.send(`{"op":"unsub","subject":"/prices/%d/*"}`, view)
		}
		p.send(`{"op":"sub","subject":"/prices/20/*","state":true}`)
		time.Sleep(2 * time.Second)
		if live := p.all("live"); live[len(live)-1].Subject != "/prices/20/*" {
			t.Error("the last view has not loaded within two seconds")
		}
	})
}

func TestListThatKeepsUpGetsEveryChangeOfABurst(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList)
		for i := range 1000 {
			putRow(e, "prices", fmt.Sprint(i%8), 900)
		}
		time.Sleep(3 * time.Second)
		if got := len(p.all("msg")); got != 1000 {
			t.Errorf("%d of 1000 changes have arrived", got)
		}
	})
}

func TestListThatIsBehindGetsEveryRecordWithoutAKey(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, slowLink)
		p.subscribe(`"/orders/*","state":true`)
		for range 100 {
			putRow(e, "orders", "k", 2000)
			e.Node.Put("orders", 0, nil, []byte("1"))
		}
		time.Sleep(20 * time.Second)
		got := map[string]int{}
		for _, a := range p.all("msg") {
			got[a.Subject]++
		}
		if got["/orders"] != 100 || got["/orders/k"] > 50 {
			t.Errorf("got %v, want all 100 without a key, and fewer of the others", got)
		}
	})
}

// The client applies nothing between a null and the next `at`.
func TestMovesEndOnASlowLink(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		e.Node.SetTopic("queue", bridge.TopicView{Partitions: 7, Exposed: true, State: true, Scattered: true, Sorted: port.SortedKeys{KeyAt: 1}})
		p := dialPhone(t, e, slowLink)
		p.subscribe(`"/queue/*","state":true`)
		feed(t, e, "queue", 120)
		time.Sleep(5 * time.Second)
		for range 6 {
			e.Node.Put("queue", 0, []byte("gone"), nil)
			atMost(t, "the end of a move", p.await("at"), 15*time.Second)
		}
		atMost(t, "the oldest row", p.oldestRow(10*time.Second), 20*time.Second)
	})
}

// One partition's snapshot ends while the other has sent only the nulls of its moves.
func TestLiveNeverComesInTheMiddleOfAMove(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newSortedEdge(t, port.SortedKeys{KeyAt: 2})
		const rows, moved = 40, 500
		for i := range rows {
			e.Node.Put("queue", 1, fmt.Append(nil, "7/0/", i), []byte(strings.Repeat("1", 1000)))
		}
		p := dialPhone(t, e, slowLink)
		p.send(`{"op":"sub","subject":"/queue/*","state":true}`)
		p.await("subbed")
		moveRows(e, 0, moved)
		p.await("live")
		if got := len(p.all("msg")); got != rows+2*moved {
			t.Errorf("live came after %d of %d messages", got, rows+2*moved)
		}
	})
}

// Only the subscription that needs every record is too slow for a small cache.
func TestSlowLinkAndASmallCache(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{Budget: 64 << 10, SegmentBytes: 2 << 10}, nil)
		list, plain := dialPhone(t, e, slowLink), dialPhone(t, e, slowLink)
		list.subscribe(priceList)
		plain.subscribe(`"/prices/*"`)
		plain.publish() // Without flow control, this link's proxy would take all records.
		feed(t, e, "prices", 40)
		atMost(t, "the oldest row", list.oldestRow(20*time.Second), 8*time.Second)
		if n := e.Server.Stats().SlowCloses; n != 1 {
			t.Errorf("%d clients were closed as slow, want 1", n)
		}
	})
}

// A pong costs the node as much as several records.
func TestClientThatKeepsUpGetsFewPings(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		p := dialPhone(t, e, link{down: mbit50, up: mbit50, roundTrip: 50 * time.Millisecond})
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		time.Sleep(5 * time.Second)
		p.change(func(*link) { p.pings = 0 })
		time.Sleep(10 * time.Second)
		p.change(func(*link) {
			if p.pings > 11 {
				t.Errorf("%d pings in ten seconds", p.pings)
			}
		})
	})
}
