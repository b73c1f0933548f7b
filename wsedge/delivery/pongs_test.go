package delivery_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// These tests show that flow control does no harm: it is off where it gains nothing, and late pongs stop no records.

const plainPrices = `"/prices/*"`

// noHeartbeat leaves only the pings of flow control.
func noHeartbeat(c *wsedge.Config) { c.Heartbeat = time.Hour }

// pingsDuring lets some time pass, and returns how many pings came meanwhile.
func (p *phone) pingsDuring(d time.Duration) (n int) {
	p.change(func(*link) { p.pings = 0 })
	time.Sleep(d)
	p.change(func(*link) { n = p.pings })
	return n
}

// eachPacedClient runs a test for both reasons for which a connection has flow control.
func eachPacedClient(t *testing.T, l link, test func(t *testing.T, e *edgetest.Edge, p *phone)) {
	for name, subscribe := range map[string]func(*phone){
		"list":      func(p *phone) { p.subscribe(priceList) },
		"publisher": func(p *phone) { p.publish(); p.subscribe(plainPrices) },
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := newListEdge(t, cache.Config{}, noHeartbeat)
				p := dialPhone(t, e, l)
				time.Sleep(990 * time.Millisecond) // The first pong may be prompt by chance.
				subscribe(p)
				test(t, e, p)
			})
		})
	}
}

func TestOnlyConnectionsThatGainByItHaveFlowControl(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, noHeartbeat)
		p := dialPhone(t, e, fastLink)
		check := func(when string, want bool) {
			t.Helper()
			time.Sleep(time.Second)
			if n := p.pingsDuring(3 * time.Second); (n > 0) != want {
				t.Errorf("%s, %d pings came", when, n)
			}
		}
		p.subscribe(plainPrices)
		go func() {
			for pause(t.Context(), 200*time.Millisecond) {
				putRow(e, "prices", "k", 2000)
			}
		}()
		check("with a plain subscription", false)
		for _, fields := range []string{`"state":true`, `"conflate_ms":500`} {
			p.subscribe(`"/prices/other",` + fields)
			check("with "+fields, true)
			p.send(`{"op":"unsub","subject":"/prices/other"}`)
			time.Sleep(time.Minute)
			check("a minute after "+fields, false)
		}
		p.publish()
		check("after a publish", true)
		time.Sleep(time.Minute)
		check("a minute later", false)
	})
}

// Each of these links has room for all records, but the pongs suggest otherwise.
func TestLatePongsDoNotHoldRecordsBack(t *testing.T) {
	for name, tt := range map[string]struct {
		link  link
		later time.Duration // the round trip after five seconds
	}{
		"long round trip":    {link{roundTrip: 1200 * time.Millisecond}, 1200 * time.Millisecond},
		"growing round trip": {link{roundTrip: 20 * time.Millisecond}, 1500 * time.Millisecond},
		"merged pongs":       {link{pongEvery: time.Second}, 0},
		"rare pongs":         {link{pongEvery: 3 * time.Second}, 0},
		"no pongs":           {link{pongEvery: -1}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			tt.link.down, tt.link.up = mbit50, mbit50
			eachPacedClient(t, tt.link, func(t *testing.T, e *edgetest.Edge, p *phone) {
				feed(t, e, "prices", 8)
				time.Sleep(5 * time.Second)
				p.change(func(l *link) { l.roundTrip = tt.later })
				atMost(t, "the oldest row at first", p.oldestRow(10*time.Second), 4*time.Second)
				atMost(t, "the oldest row", p.oldestRow(25*time.Second), tt.later/2+200*time.Millisecond)
			})
		})
	}
}

// Each record fills the window, so that the next one depends on a single pong.
func TestLibrariesWithOddPongsGetLargeRecordsAtOnce(t *testing.T) {
	for name, l := range map[string]link{
		"libcurl":       {keepsPong: true},
		"libwebsockets": {dropsPings: 200 * time.Millisecond},
	} {
		for _, interval := range []time.Duration{200 * time.Millisecond, 7 * time.Second} {
			t.Run(fmt.Sprint(name, " every ", interval), func(t *testing.T) {
				l.down, l.up, l.roundTrip = mbit50, mbit50, 60*time.Millisecond
				eachPacedClient(t, l, func(t *testing.T, e *edgetest.Edge, p *phone) {
					const records = 8
					for i := range records {
						putRow(e, "prices", fmt.Sprint(i), 100_000)
						time.Sleep(interval)
					}
					time.Sleep(2 * time.Second)
					got := p.all("msg")
					if len(got) != records {
						t.Fatalf("%d of %d records have arrived", len(got), records)
					}
					for _, a := range got {
						atMost(t, a.Subject, a.age(), 1500*time.Millisecond)
					}
				})
			})
		}
	}
}

// A script reads all that has arrived, and then works for a while. During its first pause the rate of its link is unknown.
func TestClientThatReadsInBatchesGetsAllThereIs(t *testing.T) {
	for _, every := range []time.Duration{2 * time.Second, 4 * time.Second, 15 * time.Second} {
		t.Run(every.String(), func(t *testing.T) {
			l := link{down: mbit50, up: mbit50, roundTrip: 100 * time.Millisecond, readEvery: every}
			eachPacedClient(t, l, func(t *testing.T, e *edgetest.Edge, p *phone) {
				feed(t, e, "prices", 8)
				atMost(t, "the oldest row at first", p.oldestRow(3*every), 2*every)
				atMost(t, "the oldest row", p.oldestRow(2*every), every+200*time.Millisecond)
			})
		})
	}
}

// The window has to measure the new round trip, which takes one of them and the time until the client is unresponsive.
func TestUploadOnAnotherConnectionDelaysRecordsOnlyBriefly(t *testing.T) {
	eachPacedClient(t, fastLink, func(t *testing.T, e *edgetest.Edge, p *phone) {
		feed(t, e, "prices", 8)
		time.Sleep(5 * time.Second)
		p.change(func(l *link) { l.uplinkQueue = 4 * time.Second })
		atMost(t, "the oldest row", p.oldestRow(30*time.Second), 7*time.Second)
	})
}

// The window has taken the upload's queue for the round trip, and then allows as long a queue of its own. Only a probe
// after a drain shows the difference.
func TestSlowLinkIsMeasuredAgainAfterAnUpload(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, noHeartbeat)
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		time.Sleep(5 * time.Second)
		p.change(func(l *link) { l.uplinkQueue = 4 * time.Second })
		time.Sleep(30 * time.Second)
		p.change(func(l *link) { l.uplinkQueue = 0 })
		time.Sleep(30 * time.Second)
		atMost(t, "the oldest row", p.oldestRow(10*time.Second), 2*time.Second)
	})
}

// The plain subscription has ten times the bytes that the list gets meanwhile, and must not use up the list's share.
func TestRecordsGoOnWhenPongsEnd(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, noHeartbeat)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList)
		p.subscribe(`"/one/*"`)
		feed(t, e, "prices", 8)
		stop := feed(t, e, "one", 1)
		time.Sleep(5 * time.Second)
		p.change(func(l *link) { l.pongEvery = -1 })
		atMost(t, "the oldest row", p.oldestRow(12*time.Second), 5*time.Second)
		written := stop()
		time.Sleep(time.Second)
		plain, changes := 0, 0
		for _, a := range p.all("msg") {
			if a.Subject != "/one/k0" {
				changes++
				continue
			}
			plain++
			if a.age() > 2*time.Second {
				t.Fatalf("a record of the plain subscription came after %v", a.age())
			}
		}
		if plain != written || changes > written/2 {
			t.Errorf("of %d records each, the plain subscription got %d, and the list %d", written, plain, changes)
		}
	})
}

// A silence must not move a backlog from the node into the buffers, where lists and answers would wait behind it.
// That backlog takes 80 seconds. Of the large records, up to three are in flight, depending on whether the first one or
// the list is sent first, and the list waits for one more.
func TestSilenceOnASlowLinkKeepsPlainRecordsInTheNode(t *testing.T) {
	for name, tt := range map[string]struct {
		size  int
		stall time.Duration
		limit time.Duration
	}{
		"a stall":                              {size: 2000, stall: 3 * time.Second, limit: 3 * time.Second},
		"records that each take three seconds": {size: 37_000, limit: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := newListEdge(t, cache.Config{}, nil)
				p := dialPhone(t, e, slowLink)
				p.subscribe(priceList)
				p.subscribe(`"/one/*"`)
				feed(t, e, "prices", 2)
				for range 1000_000 / tt.size {
					putRow(e, "one", "k", tt.size)
				}
				time.Sleep(10 * time.Second)
				p.change(func(l *link) { l.roundTrip += 2 * tt.stall })
				time.Sleep(300 * time.Millisecond)
				p.change(func(l *link) { *l = slowLink })
				time.Sleep(10 * time.Second)
				atMost(t, "a publish", p.publish(), tt.limit)
				since := time.Now()
				time.Sleep(10 * time.Second)
				var newest time.Time
				for _, a := range p.all("msg") {
					if a.Subject != "/one/k" {
						newest = a.written
					}
				}
				atMost(t, "the list's age", since.Add(10*time.Second).Sub(newest), tt.limit)
			})
		})
	}
}

// Without a publish before it, nothing has kept the backlog out of the proxy.
func TestOnlyTheFirstPublishWaitsBehindPlainRecords(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, nil)
		early, late := dialPhone(t, e, slowLink), dialPhone(t, e, slowLink)
		early.subscribe(plainPrices)
		late.subscribe(plainPrices)
		early.publish()
		feed(t, e, "prices", 8)
		time.Sleep(3 * time.Second)
		if took := late.publish(); took < 5*time.Second {
			t.Errorf("the first publish took only %v, so the plain records were held back", took)
		}
		atMost(t, "a later publish", early.publish(), 1500*time.Millisecond)
		time.Sleep(30 * time.Second)
		atMost(t, "a publish after the buffers have drained", late.publish(), 4*time.Second)
	})
}

// A proxy has taken all records, so the socket is never full, and the pong of each heartbeat comes over three heartbeats
// after the one before.
func TestPlainClientThatReadsABacklogStaysConnected(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = 2 * time.Second })
		p := dialPhone(t, e, link{down: kbit100 / 2, up: kbit100, roundTrip: 200 * time.Millisecond})
		p.subscribe(plainPrices)
		feed(t, e, "prices", 8)
		time.Sleep(40 * time.Second)
		if n := e.Server.Stats().Connections; n != 1 {
			t.Errorf("%d connections are left", n)
		}
		p.change(func(l *link) { l.pongEvery = -1 })
		time.Sleep(20 * time.Second)
		if n := e.Server.Stats().Connections; n != 0 {
			t.Error("the client is still connected after ten heartbeats without a pong")
		}
	})
}

func TestFrozenClientCountsAsBlocked(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, noHeartbeat)
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		check := func(when string, want int64) {
			t.Helper()
			time.Sleep(3 * time.Second)
			for range 20 {
				time.Sleep(100 * time.Millisecond)
				// A write to a pipe counts as blocked until it returns, and one may be under way at this instant.
				synctest.Wait()
				page, err := e.Server.Sessions(t.Context(), wsedge.SessionQuery{Limit: 1})
				if err != nil || page.Blocked != want || len(page.Sessions) > 0 && page.Sessions[0].Blocked != (want == 1) {
					t.Fatalf("%s: %+v, %v", when, page, err)
				}
			}
		}
		check("on a slow link", 0)
		p.change(func(l *link) { l.pongEvery = -1 })
		check("frozen", 1)
		p.change(func(l *link) { l.pongEvery = 0; p.pong() })
		check("reading again", 0)
		p.change(func(l *link) { l.pongEvery = -1 })
		check("frozen again", 1)
		p.change(func(*link) { p.uplink <- []byte(edgetest.Masked(8, "")) })
		check("closed", 0)
	})
}

func TestPongsDoNotCountForTheLimitOnFrames(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Frames = 2 })
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		feed(t, e, "prices", 8)
		time.Sleep(5 * time.Second)
		if n := p.pingsDuring(10 * time.Second); n < 30 {
			t.Errorf("%d pings came in ten seconds, but the link needs more", n)
		}
		atMost(t, "the oldest row", p.oldestRow(5*time.Second), 1500*time.Millisecond)
	})
}

// The backlog is in a proxy, so only the deadlines in the heartbeats can tell the client.
func TestListWithoutFlowControlSaysWhenItIsStale(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat, c.NoFlowControl = time.Hour, true })
		began := time.Now()
		p := dialPhone(t, e, slowLink)
		p.subscribe(priceList)
		p.publish()
		feed(t, e, "prices", 8)
		time.Sleep(40 * time.Second)
		p.change(func(*link) {
			if p.pings > 0 {
				t.Errorf("%d pings came", p.pings)
			}
		})
		beats, late := p.all("hb"), 0
		for _, a := range p.all("msg") {
			var deadline time.Time
			for _, hb := range beats {
				if !hb.at.After(a.at) && hb.Timeout != 0 {
					deadline = began.Add(time.Duration(hb.Elapsed+hb.Timeout) * time.Millisecond)
				}
			}
			if a.age() > 11*time.Second {
				late++
				if deadline.IsZero() || a.at.Before(deadline) {
					t.Fatalf("a change was %v old, and the deadline was %v", a.age(), deadline)
				}
			}
		}
		if late == 0 {
			t.Error("the list did not fall behind")
		}
	})
}

// This link has no slow start of its own, so it shows the most that the growth of the window costs.
func TestFirstMegabyteOfAList(t *testing.T) {
	for roundTrip, limit := range map[time.Duration]time.Duration{200 * time.Millisecond: 1500 * time.Millisecond, 1200 * time.Millisecond: 3 * time.Second} {
		for _, isOff := range []bool{false, true} {
			simnet.Bubble(t, func(t *testing.T) {
				e := newListEdge(t, cache.Config{}, func(c *wsedge.Config) { c.NoFlowControl = isOff })
				for i := range 1000 {
					putRow(e, "prices", fmt.Sprint(i), 900)
				}
				p := dialPhone(t, e, link{down: mbit50, up: mbit50, roundTrip: roundTrip})
				p.send(`{"op":"sub","subject":%s}`, priceList)
				atMost(t, fmt.Sprintf("round trip %v, flow control %v", roundTrip, !isOff), p.await("live"), limit)
			})
		}
	}
}
