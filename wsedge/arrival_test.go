package wsedge_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

func putNumbers(e *edgetest.Edge, partition int32, from, to int) {
	for n := from; n <= to; n++ {
		e.Node.Put("one", partition, []byte("k"), []byte(strconv.Itoa(n)))
	}
}

// valuesBeforeLive returns the values that the subscription to a subject starts with.
func valuesBeforeLive(next func() edgetest.Message, subject string) string {
	var values []string
	for m := next(); m.Op != "live" || m.Subject != subject; m = next() {
		if m.Op == "msg" {
			values = append(values, string(m.Data))
		}
	}
	return strings.Join(values, " ")
}

// The records 3 to 5 come while the sub waits for the Decider, which takes a second.
func TestSubGetsTheRecordsThatComeWhileItWaits(t *testing.T) {
	overSocket := func(subject, option string) func(*edgetest.Edge) string {
		return func(e *edgetest.Edge) string {
			c := e.Dial()
			c.Send(`{"op":"sub","subject":%q,%s}`, subject, option)
			return valuesBeforeLive(c.Next, subject)
		}
	}
	routes := map[string]func(*edgetest.Edge) string{
		"history": overSocket("/one/k", `"history":1`),
		"pattern": overSocket("/one/*", `"history":1`),
		"last":    overSocket("/one/k", `"last":1`),
		"URL": func(e *edgetest.Edge) string {
			return valuesBeforeLive(e.DialTo("/ws?subject=/one/other&subject=/one/k&last=1", nil).Next, "/one/k")
		},
		"stream": func(e *edgetest.Edge) string {
			s := e.Source("", "subject", "/one/k", "history", "1")
			return valuesBeforeLive(func() edgetest.Message { return s.Next().Message }, "/one/k")
		},
		"SDK": func(e *edgetest.Edge) string {
			c := e.Connected(false)
			c.Call(`"subscribe":{"channel":"/one/k","data":{"history":1}}`)
			var values []string
			for last := ""; last != "5"; {
				last = string(c.Next().Push.Pub.Data)
				values = append(values, last)
			}
			return strings.Join(values, " ")
		},
	}
	for name, subscribe := range routes {
		for evicts, want := range map[bool]string{false: "2 3 4 5", true: "3 4 5"} {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
					c.Centrifuge = true
					c.Decider = deciderFunc(func(auth.Question) auth.Decision {
						time.Sleep(time.Second)
						return auth.Decision{Allow: true, For: time.Hour}
					})
				})
				putNumbers(e, 0, 1, 2)
				time.AfterFunc(time.Second/2, func() {
					putNumbers(e, 0, 3, 4)
					if log := e.Node.Store.Log("one", 0); evicts {
						log.Reset(log.Bounds().Head)
					}
					putNumbers(e, 0, 5, 5)
				})
				if got := subscribe(e); got != want {
					t.Errorf("%s, with an eviction %v: got %s, want %s", name, evicts, got, want)
				}
			})
		}
	}
}

func TestSubGetsAllOfAPartitionThatIsAddedWhileItWaits(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, nil)
		filled := make(chan struct{})
		e.Node.Filling["one"] = filled
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/*","history":1}`)
		time.Sleep(time.Second)
		e.Node.SetTopic("one", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
		putNumbers(e, 1, 1, 3)
		close(filled)
		if got := valuesBeforeLive(c.Next, "/one/*"); got != "1 2 3" {
			t.Errorf("got %s", got)
		}
	})
}

// A mappingNode serves the topic "prices" as a mapping of "one". Its reads wait half a second for acknowledged writes.
type mappingNode struct{ *edgetest.Node }

func (mappingNode) SourceTopic(topic string) (string, bool) { return "one", topic == "prices" }

func (mappingNode) UnappliedWrites(string, []byte, bool) func(context.Context) bool {
	return func(context.Context) bool {
		time.Sleep(time.Second / 2)
		return true
	}
}

// The key of a publish does not say under which keys a mapping shows it.
func TestPublishWithAnyKeyWaitsForTheSubOfAMapping(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Backend = mappingNode{c.Backend.(*edgetest.Node)} })
		c := e.Dial()
		c.Send(`{"op":"sub","id":1,"subject":"/prices/anna","history":1}`)
		c.Send(`{"op":"pub","id":2,"subject":"/one/k","data":1}`)
		for _, want := range []string{"subbed", "acked"} {
			if _, answer := nextAnswer(c); answer != want {
				t.Errorf("got %s, want %s", answer, want)
			}
		}
	})
}

// An aheadNode knows of writes that it has not applied yet.
type aheadNode struct{ *edgetest.Node }

func (n aheadNode) KnownEnd(tp bridge.TopicPartition) (bridge.Position, bool) {
	end, isKnown := n.Node.KnownEnd(tp)
	end.Seqno += 3
	return end, isKnown
}

// A client that resumed from the position of such a write would miss the records before it.
func TestSubNeverStartsAfterTheNodesHead(t *testing.T) {
	for _, option := range []string{"history", "last"} {
		simnet.Bubble(t, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Backend = aheadNode{c.Backend.(*edgetest.Node)} })
			putNumbers(e, 0, 1, 2)
			c := e.Dial()
			c.Send(`{"op":"sub","subject":"/one/empty",%q:1}`, option)
			if m := c.Next(); m.Op != "subbed" || len(m.At) != 1 || m.At[0][2] > 2 {
				t.Errorf("with %s, after two records: %s", option, m.Raw)
			}
		})
	}
}
