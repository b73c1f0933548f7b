package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

const (
	// onlyOpen is the filter state=open, as an SDK sends it.
	onlyOpen = `"tf":{"key":"value.state","cmp":"eq","val":"open"}`
	// tooManyUnreported is a number of non-matching records after which a Centrifuge SDK needs a newer position.
	tooManyUnreported = 10_001
)

func pingOften(c *wsedge.Config) { c.Centrifuge, c.Heartbeat = true, 5*time.Second }

// putOthers writes records that do not match state=open.
func putOthers(e *edgetest.Edge, topic string, partition int32, n int) {
	for i := range n {
		e.Node.Put(topic, partition, []byte("k"), edgetest.Value(i))
	}
}

// renewed reports whether the node tells an SDK to subscribe again within three pings.
func renewed(c *edgetest.SDKClient) bool {
	c.T.Helper()
	for range 3 {
		switch r := c.Next(); {
		case r.Push.GetUnsubscribe().GetCode() == 2500:
			return true
		case r.Id != 0 || r.Push != nil:
			c.T.Fatalf("got %v, want a ping", r)
		}
	}
	return false
}

// A Centrifuge SDK resumes, and none of the many records since its position matches. Its protocol has no `live`
// message, so it still has the old position. It must get a newer one, once, even if no further record arrives.
func TestSDKPositionAfterLongResume(t *testing.T) {
	for _, from := range []string{"cache", "Kafka"} {
		for _, later := range []int{0, 1} {
			t.Run(fmt.Sprintf("from %s, %d later", from, later), func(t *testing.T) {
				simnet.Bubble(t, func(t *testing.T) {
					e := edgetest.New(t, cache.Config{}, pingOften)
					putOthers(e, "one", 0, 1)
					const command = `"subscribe":{"channel":"/one/*","flag":1,` + onlyOpen
					c := e.Connected(false)
					epoch := c.Call(command + `}`).Subscribe.GetEpoch()
					c.WS.CloseNow()
					edgetest.Until(t, "the subscription to end", func() bool { return e.Server.Stats().Subscriptions == 0 })
					if putOthers(e, "one", 0, tooManyUnreported); from == "Kafka" {
						e.Node.Evict("one", 0)
					}
					c = e.Connected(false)
					resume := func() {
						c.Send(fmt.Sprintf(`%s,"recover":true,"epoch":%q}`, command, epoch))
						r := c.Next()
						for r.Id != c.ID { // a ping may come first
							r = c.Next()
						}
						if epoch = r.Subscribe.GetEpoch(); !r.Subscribe.GetRecovered() {
							t.Fatalf("not recovered: %v", r)
						}
					}
					resume()
					time.Sleep(time.Second) // in virtual time: the cursor reads all there is
					if putOthers(e, "one", 0, later); !renewed(c) {
						t.Fatalf("the client keeps its position %s", epoch)
					}
					if resume(); !strings.HasPrefix(epoch, fmt.Sprintf("0.1.%d/", 1+tooManyUnreported+later)) {
						t.Errorf("the new position is %s", epoch)
					}
					if renewed(c) {
						t.Error("the client must subscribe again, though its position is new")
					}
				})
			})
		}
	}
}

// The replay of a state that is older than the cache ends exactly at the cache's head, and records that do not
// match never wake the cursor afterwards. The client must still get newer positions.
func TestPositionAfterReplayToTheHead(t *testing.T) {
	for name, follow := range map[string]func(*testing.T, *edgetest.Edge){
		"native": func(t *testing.T, e *edgetest.Edge) {
			c := e.Dial()
			for c.Send(`{"op":"sub","subject":"/orders/7/*","state":true,"filter":"state=open"}`); c.Next().Op != "live"; {
			}
			putOthers(e, "orders", 0, 5)
			for range 3 {
				if c.Next().Raw == `{"op":"at","subject":"/orders/7/*","at":[[0,1,6]]}` {
					return
				}
			}
			t.Error("no `at` with the new position")
		},
		"event stream": func(t *testing.T, e *edgetest.Edge) {
			s := e.Source("", "subject", "/orders/7/*", "state", "true", "filter", "state=open")
			for s.Next().Name != "live" {
			}
			putOthers(e, "orders", 0, 5)
			for range 3 {
				if _, err := s.Read(); err != nil {
					t.Fatal(err)
				}
			}
			if got := edgetest.VectorIn(t, s.LastID, "/orders/7/*")[0]; got.Seqno != 6 {
				t.Errorf("the id has the position %v", got)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.NewWithState(t, cache.Config{}, pingOften)
				e.Node.Put("orders", 0, []byte("7/a"), edgetest.Value(0))
				e.Node.Evict("orders", 0)
				follow(t, e)
			})
		})
	}
}

// An app with a Centrifuge SDK takes its second `subscribed` event for the end of the snapshot. So an old
// position in one partition must not trigger a resubscribe while another partition's snapshot is still being
// read.
func TestSDKKeepsPositionDuringState(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, pingOften)
		e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true})
		e.Node.Old("orders", 1, "7/a")
		read := make(chan struct{})
		e.Node.OnStateRead = func() { <-read }
		c := e.Connected(false)
		c.Call(`"subscribe":{"channel":"/orders/7/*","flag":1,"data":{"state":true},` + onlyOpen + `}`)
		putOthers(e, "orders", 0, tooManyUnreported)
		early := renewed(c)
		if close(read); early {
			t.Fatal("the client must subscribe again before it has the state")
		}
		if !renewed(c) {
			t.Error("the state does not end")
		}
	})
}

// A lost record might have matched, so a filter must not hide a gap.
func TestGapWithFilter(t *testing.T) {
	for _, subject := range []string{"/one/k", "/one/*"} {
		for _, from := range []string{"cache", "Kafka"} {
			t.Run(subject+" from "+from, func(t *testing.T) {
				e := edgetest.New(t, cache.Config{}, nil)
				putOthers(e, "one", 0, 4)
				c := e.Dial()
				const sub = `{"op":"sub","subject":%q,"filter":"state=open"%s}`
				want := `{"op":"gap","subject":%q,"at":[[0,2,0]],"reason":"truncated"}`
				if from == "cache" {
					for c.Send(sub, subject, ""); c.Next().Op != "live"; {
					}
					e.Node.Truncate("one", 0, 1)
				} else {
					want = `{"op":"gap","subject":%q,"at":[[0,1,3]],"reason":"unreadable"}`
					e.Node.Part(bridge.TopicPartition{Topic: "one"}).Unreadable = 2
					e.Node.Evict("one", 0)
					c.Send(sub, subject, `,"resume":[[0,1,1]]`)
					c.Next()
				}
				c.Expect(fmt.Sprintf(want, subject))
				putOthers(e, "one", 0, 1)
				e.Node.Put("one", 0, []byte("k"), []byte(`{"state":"open"}`))
				m := c.Next()
				if m.Op == "live" {
					m = c.Next()
				}
				if string(m.Data) != `{"state":"open"}` {
					t.Errorf("after the gap: %s", m.Raw)
				}
			})
		}
	}
}

// GET /state returns the keys whose newest record matches the filter, and each filter has its own ETag.
func TestStateOverHTTPWithFilter(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	for _, r := range [][2]string{{"a", "open"}, {"b", "open"}, {"c", "paid"}, {"b", "paid"}, {"c", "open"}} {
		e.Node.Put("orders", 0, []byte(r[0]), fmt.Appendf(nil, `{"state":%q}`, r[1]))
	}
	tags := make(map[string]bool)
	for query, want := range map[string]string{
		"":                   "/orders/a /orders/b /orders/c",
		"&filter=state=open": "/orders/a /orders/c",
		"&filter=state=paid": "/orders/b",
		"&filter=state=sent": "",
	} {
		resp, body := e.Request("GET", "/state?subject=/orders/*"+query, nil)
		if resp.StatusCode != 200 || edgetest.SubjectsOf(t, body) != want || resp.Header.Get("Tidewire-Vector") != "[[0,1,5]]" {
			t.Errorf("%s: %d %v %s", query, resp.StatusCode, resp.Header, body)
		}
		tags[resp.Header.Get("ETag")] = true
	}
	if len(tags) != 4 {
		t.Errorf("four answers have the ETags %v", tags)
	}
	if resp, body := e.Request("GET", "/state?subject=/orders/*&filter==open", nil); resp.StatusCode != 400 {
		t.Errorf("a filter without a field: %d %s", resp.StatusCode, body)
	}
}
