package centrifuge_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// sdkHolder is an SDK's subscription with {"state":true}, and an app that follows README.md.
type sdkHolder struct {
	e         *edgetest.Edge
	c         *edgetest.SDKClient
	channel   string
	at        *edgetest.SDKPlace
	held      map[string]string
	recovered bool
	answers   int
}

// connect subscribes on a new connection, as an SDK does after a break.
func (h *sdkHolder) connect(binary bool) {
	if h.c != nil {
		h.c.WS.CloseNow()
	}
	h.c = h.e.Connected(binary)
	h.subscribe()
}

func (h *sdkHolder) subscribe() {
	from := ""
	if h.at != nil {
		from = fmt.Sprintf(`,"recover":true,"epoch":%q,"offset":%d`, h.at.Epoch, h.at.Offset)
	}
	h.c.Send(fmt.Sprintf(`"subscribe":{"channel":%q,"flag":1,"data":{"state":true}%s}`, h.channel, from))
}

// until reads until the app holds these keys and values or, for "a record", any.
func (h *sdkHolder) until(want string) {
	h.e.T.Helper()
	for {
		r := h.c.Next()
		switch {
		case r.Subscribe != nil:
			h.at = &edgetest.SDKPlace{Epoch: r.Subscribe.Epoch}
			h.answers++
			if h.recovered = r.Subscribe.Recovered; !h.recovered {
				h.held = make(map[string]string)
			}
		case r.Push.GetUnsubscribe() != nil:
			if r.Push.Unsubscribe.Code != 2500 {
				h.e.T.Fatalf("%v", r)
			}
			h.subscribe()
			continue
		case r.Push.GetPub() != nil:
			pub := r.Push.Pub
			subject := pub.Tags["tidewire-subject"]
			if h.at.Offset = pub.Offset; pub.Tags["tidewire-null"] == "true" {
				delete(h.held, subject)
			} else {
				h.held[subject] = string(pub.Data)
			}
		default:
			h.e.T.Fatalf("%v", r)
		}
		var got []string
		for _, subject := range slices.Sorted(maps.Keys(h.held)) {
			got = append(got, strings.TrimPrefix(subject, "/orders/")+"="+h.held[subject])
		}
		if strings.Join(got, " ") == want || want == "a record" && len(got) > 0 {
			return
		}
	}
}

// An app gets the whole state, then changes. After a disconnect it gets the changes since, or
// learns that the state starts again.
func TestStateForSDKs(t *testing.T) {
	for name, binary := range bothEncodings {
		for _, partitions := range []int32{1, 2} {
			t.Run(fmt.Sprint(name, partitions), func(t *testing.T) {
				e := edgetest.NewWithState(t, cache.Config{}, edgetest.ForSDKs)
				e.Node.SetTopic("orders", bridge.TopicView{Partitions: partitions, Exposed: true, State: true})
				last := partitions - 1
				e.Node.Old("orders", 0, "a", "b")
				e.Node.Old("orders", last, "c")
				e.Node.Put("orders", last, []byte("d"), []byte("1"))
				h := &sdkHolder{e: e, channel: "/orders/*"}
				h.connect(binary)
				h.until("a record")
				h.connect(binary) // in the middle of the state
				h.until(`a="old a" b="old b" c="old c" d=1`)
				if h.recovered {
					t.Error("recovered from the middle of a state")
				}
				for h.answers < 3 { // the state is complete
					h.until(`a="old a" b="old b" c="old c" d=1`)
				}
				if !h.recovered {
					t.Error("the app does not learn that the state is complete")
				}
				e.Node.Put("orders", 0, []byte("a"), []byte("2"))
				h.until(`a=2 b="old b" c="old c" d=1`)
				e.Node.Put("orders", 0, []byte("a"), nil)
				e.Node.Put("orders", last, []byte("d"), []byte("3"))
				e.Node.Evict("orders", 0)
				h.connect(binary)
				h.until(`b="old b" c="old c" d=3`)
				if !h.recovered {
					t.Error("not recovered")
				}
				e.Node.Forget("orders", 0)
				e.Node.Put("orders", 0, []byte("b"), nil)
				e.Node.Forget("orders", 0)
				e.Node.Evict("orders", 0)
				h.connect(binary)
				h.until(`c="old c" d=3`)
				if h.recovered {
					t.Error("recovered, though deletions are forgotten")
				}
				h.c.WS.CloseNow()
				if r := e.Connected(binary).Call(`"subscribe":{"channel":"/one/k","flag":1,"data":{"state":true}}`); r.Error.GetCode() != 108 || r.Error.Temporary {
					t.Errorf("a topic without state: %v", r)
				}
			})
		}
	}
}

// An app knows that the first state is complete when `subscribed` comes again. That must come even
// if the state is empty, or the app would wait for ever.
func TestEmptyStateForSDKs(t *testing.T) {
	for name, tf := range map[string]string{"no keys": "", "no key fits": `,"tf":{"key":"value.state","cmp":"eq","val":"open"}`} {
		for _, tt := range []struct{ old, scattered bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
			t.Run(fmt.Sprint(name, tt), func(t *testing.T) {
				e, old := edgetest.NewWithState(t, cache.Config{}, edgetest.ForSDKs), tt.old
				if tt.scattered { // there a client without a position in a partition starts over
					e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true, Scattered: true})
				}
				if tf != "" && old {
					e.Node.Old("orders", 0, "a", "b")
				} else if tf != "" {
					e.Node.Put("orders", 0, []byte("a"), edgetest.Value(1))
				}
				c := e.Connected(old)
				command := `"subscribe":{"channel":"/orders/*","flag":1,"data":{"state":true}` + tf
				r := c.Call(command + `}`)
				if r.Subscribe == nil || r.Subscribe.Recovered {
					t.Fatal(r)
				}
				if again := c.Next(); again.Push.GetUnsubscribe().GetCode() != 2500 {
					t.Fatal(again)
				}
				if r = c.Call(fmt.Sprintf(`%s,"recover":true,"epoch":%q}`, command, r.Subscribe.Epoch)); !r.Subscribe.GetRecovered() {
					t.Error(r)
				}
				e.Node.Put("orders", 0, []byte("a"), []byte(`{"state":"open"}`))
				if r := c.Next(); r.Push.GetPub().GetTags()["tidewire-subject"] != "/orders/a" {
					t.Error(r)
				}
			})
		}
	}
}

// A node that doubts all who come back still lets an SDK finish its state, which takes a second
// subscribe. Otherwise the SDK would start again for ever.
func TestSDKFinishesItsStateInDoubt(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.Doubts = true
	e.Node.Put("orders", 0, []byte("a"), []byte("1"))
	h := &sdkHolder{e: e, channel: "/orders/*"}
	for h.connect(false); h.answers < 2; {
		h.until(`a=1`)
	}
	if !h.recovered {
		t.Error("the second subscribe starts again")
	}
	e.Server.Outdated("orders", nil)
	for h.answers < 3 {
		h.until(`a=1`)
	}
	if h.recovered {
		t.Error("recovered, though a key may be gone")
	}
}

// An app takes `recovered` for the end of its first state. So it must not come while records of that are missing.
func TestSDKWithoutItsFirstState(t *testing.T) {
	start := func(t *testing.T, runs int32) (*edgetest.Edge, *sdkHolder) {
		e := edgetest.NewWithState(t, cache.Config{}, edgetest.ForSDKs)
		for _, key := range []string{"a", "b", "c", "d"} {
			e.Node.Put("orders", 0, []byte(key), []byte("1"))
		}
		var reads atomic.Int32
		e.Node.OnStateRead = func() { // it reads three records at a time
			if reads.Add(1) > runs {
				<-t.Context().Done()
			}
		}
		h := &sdkHolder{e: e, channel: "/orders/*"}
		h.connect(false)
		return e, h
	}
	t.Run("a break before the first record", func(t *testing.T) {
		e, h := start(t, 0)
		h.until("")
		c := e.Connected(false)
		if r := c.Call(fmt.Sprintf(`"subscribe":{"channel":"/orders/*","flag":1,"data":{"state":true},"recover":true,"epoch":%q}`, h.at.Epoch)); r.Subscribe == nil || r.Subscribe.Recovered {
			t.Error(r)
		}
	})
	t.Run("a node that stops", func(t *testing.T) {
		e, h := start(t, 1)
		h.until("a=1 b=1 c=1")
		go func() { _ = e.Server.Drain(t.Context()) }()
		if r, err := h.c.Read(); err == nil {
			t.Errorf("the SDK would subscribe again at once: %v", r)
		}
	})
}
