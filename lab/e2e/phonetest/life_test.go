package phonetest

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// TestLife runs the apps against a real Kafka and three real nodes with TLS.
func TestLife(t *testing.T) {
	t.Parallel()
	languages(t)
	w := newWorld(t)
	s := w.newShop(t, "orders")
	s.fill(1000)
	w.served(t, s)
	// This counts bytes, so nothing else happens meanwhile.
	t.Run("second start", func(t *testing.T) { secondStart(t, w, s) })
	busy := w.newShop(t, "busy") // a short list, because drivers print each snapshot
	busy.fill(200)
	t.Run("Centrifuge", func(t *testing.T) { centrifuge(t, w, s, busy) })
	t.Run("side by side", func(t *testing.T) {
		for name, test := range map[string]func(*testing.T){
			"pages":           func(t *testing.T) { pages(t, w, s) },
			"outbox":          func(t *testing.T) { outbox(t, w) },
			"lost on the way": func(t *testing.T) { lostOnTheWay(t, w) },
			"tokens":          func(t *testing.T) { tokens(t, w) },
			"compaction":      func(t *testing.T) { compaction(t, w) },
			"retention":       func(t *testing.T) { retention(t, w) },
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t)
			})
		}
	})
	t.Run("breaks", func(t *testing.T) { breaks(t, w, busy) })
}

// secondStart kills an app that shows a list. It starts again in flight mode, then gets a network.
func secondStart(t *testing.T, w *world, s *shop) {
	all := w.newPhones(t)
	all.tell("list", "all", s.subject(), nil)
	all.show("all", s.orders)
	first := map[*phone]int64{}
	for _, p := range all {
		first[p] = p.received.Load()
	}
	s.producer.Produce(s.record(0, "the last one"))
	for _, p := range all {
		p.until("to save by itself", func() bool { return p.stores("the last one") })
	}
	all.kill()
	all.flightMode(true)
	stored := maps.Clone(s.orders)
	s.change(10)
	w.served(t, s)

	all.start()
	all.tell("list", "all", s.subject(), nil)
	for _, p := range all {
		e := p.await("all", "snapshot")
		if err := stored.differ(e); err != nil || e.Fields["live"] != false || e.Fields["as_of"] == nil {
			t.Errorf("%s, offline: %v: %v", p.language, e, err)
		}
		p.received.Store(0)
	}
	all.flightMode(false)
	all.show("all", s.orders)
	for _, p := range all {
		second := p.received.Load()
		t.Logf("FIGURE %s: %d bytes for a list of 1,000, and %d at a second start after 10 changes", p.language, first[p], second)
		if second > first[p]/2 {
			t.Errorf("%s has fetched more than the changes", p.language)
		}
		if first[p] > 100_000 {
			t.Errorf("%s has fetched the list without compression", p.language)
		}
	}

	// A broken file costs the whole state, and nothing else.
	all.do("close", "", "", nil)
	for _, p := range all {
		files, _ := filepath.Glob(filepath.Join(p.options["store"].(string), "list-*"))
		files = slices.DeleteFunc(files, func(file string) bool { // the small ones have only changes
			info, err := os.Stat(file)
			return err != nil || info.Size() < 20_000
		})
		if len(files) != 1 || os.Truncate(files[0], 5000) != nil {
			t.Fatalf("%s has the lists %v", p.language, files)
		}
		p.tell("client", "", "", p.options)
	}
	all.tell("list", "again", s.subject(), nil)
	all.show("again", s.orders)
	for _, p := range all {
		if e := p.await("again", "snapshot"); e.Fields["live"] != true && len(e.records()) > 0 {
			t.Errorf("%s shows a part of a broken list: %v", p.language, e)
		}
	}
}

// breaks follows lists and every record of a pattern through cuts, the background, and the death of
// a coordinator.
func breaks(t *testing.T, w *world, s *shop) {
	w.served(t, s)
	all, from := w.newPhones(t), len(s.written)
	const detail = "/busy/anna/7"
	all.tell("list", "all", s.subject(), nil)
	all.tell("list", "open", s.subject(), object{"filter": "state=open"})
	all.tell("list", "one", detail, nil)
	all.tell("sub", "log", "/busy/*", nil)
	all.await("log", "live")
	exact := func() {
		t.Helper()
		all.show("all", s.orders)
		all.show("open", s.orders.where(isOpen))
		all.show("one", s.orders.where(func(subject string, _ object) bool { return subject == detail }))
		for _, p := range all {
			p.until("to get all records", func() bool { return len(p.said("log", "msg")) >= len(s.written)-from })
			p.gotOnceInOrder("log", s.written[from:])
		}
	}
	exact()
	for _, p := range all {
		p.until("to take the detail from its list", func() bool { return p.connections() == 3 })
	}

	for range 30 {
		recovered := map[*phone]int{}
		s.change(50)
		for _, p := range all {
			recovered[p] = len(p.said("log", "recovered"))
			p.cut()
		}
		s.change(50)
		for _, p := range all {
			p.until("to come back", func() bool { return len(p.said("log", "recovered")) > recovered[p] })
		}
	}
	s.producer.Produce(s.record(7, "open"))
	exact()

	all.do("pause", "", "", nil)
	for _, p := range all {
		p.until("to disconnect", func() bool { return p.connections() == 0 && p.newest("all").Fields["live"] == false })
	}
	s.change(200)
	all.tell("resume", "", "", nil)
	exact()

	// All connections go to the node that dies.
	victim := w.coordinator(t, s.topic)
	all.do("pause", "", "", nil)
	for _, p := range all {
		p.only.Store(&victim.Client)
	}
	all.tell("resume", "", "", nil)
	s.change(50)
	exact()
	s.change(50)
	victim.End(syscall.SIGKILL)
	for _, p := range all {
		p.only.Store(nil)
	}
	s.change(50)
	exact()
	for _, p := range all {
		t.Logf("FIGURE %s: missed 0 of %d records of a pattern in 30 cuts, the background and a killed coordinator", p.language, len(s.written)-from)
	}
}

// coordinator returns the node that reads some partition of a topic.
func (w *world) coordinator(t *testing.T, topic string) (found *nodetest.Node) {
	eventually(t, "a coordinator", func() bool {
		for _, n := range w.nodes {
			for _, p := range n.Status().Partitions {
				if p.Topic == topic && p.Coordinator == bridge.NodeID(n.Name) {
					found = n
				}
			}
		}
		return found != nil
	})
	return found
}

// gotOnceInOrder compares the records of a subscription with those that were written.
func (p *phone) gotOnceInOrder(name string, written []*kafkatest.Record) {
	p.t.Helper()
	want, got := map[string][]string{}, map[string][]string{}
	for _, r := range written {
		partition, value := fmt.Sprint(r.Partition), string(r.Value)
		if r.Value == nil {
			value = "null"
		}
		want[partition] = append(want[partition], "/"+r.Topic+"/"+string(r.Key)+value)
	}
	for _, e := range p.said(name, "msg") {
		partition := fmt.Sprint(e.Fields["pos"].([]any)[0])
		got[partition] = append(got[partition], e.Fields["subject"].(string)+text(e.Fields["data"]))
	}
	if gaps := p.said(name, "gap"); len(gaps) > 0 || !maps.EqualFunc(want, got, slices.Equal) {
		p.t.Fatalf("%s got %d records of %d, or not the same; gaps: %v", p.language, len(p.said(name, "msg")), len(written), gaps)
	}
}

// pages loads lists page by page while their records change.
func pages(t *testing.T, w *world, s *shop) {
	all := w.newPhones(t)
	for _, order := range []string{"key", "-key", "-changed"} {
		all.tell("list", order, s.subject(), object{"limit": 150, "order": order, "filter": "state=open"})
		for _, p := range all {
			p.until("to show a first page", func() bool { return p.newest(order).Fields["live"] == true })
			if e := p.newest(order); len(e.records()) > 200 || e.Fields["more"] != true {
				t.Fatalf("%s starts with %d records: %v", p.language, len(e.records()), e)
			}
		}
		for page := 1; slices.ContainsFunc(all, func(p *phone) bool { return p.newest(order).Fields["more"] == true }); page++ {
			all.tell("more", order, "", nil)
			s.change(10)
			for _, p := range all {
				p.until("to load a page", func() bool { return len(p.said(order, "paged")) == page })
			}
			if page > 100 {
				t.Fatal("the pages have no end")
			}
		}
		for _, p := range all {
			p.shows(order, func(e event) error { return s.orders.where(isOpen).differBy(order, e) })
		}
		all.tell("unsub", order, "", nil)
	}
}

// differBy is differ for a list in any order.
func (o orders) differBy(order string, snapshot event) error {
	records, _ := snapshot.Fields["records"].([]any)
	records = slices.Clone(records)
	switch order {
	case "-key":
		slices.Reverse(records)
	case "-changed":
		if !slices.IsSortedFunc(records, func(a, b any) int { return int(b.(object)["ts"].(float64) - a.(object)["ts"].(float64)) }) {
			return errors.New("the latest change is not first")
		}
		slices.SortFunc(records, bySubject)
	}
	return o.differ(event{Fields: object{"records": records}})
}

// tokens refuses an unknown certificate, then outlives a token and gets all forms of values.
func tokens(t *testing.T, w *world) {
	const subject = "/chat/tokens"
	producer := kafkatest.NewProducer(t, w.kafka.Brokers())
	all := w.newPhones(t, func(o object) { delete(o, "ca") })
	all.tell("sub", "untrusted", subject, nil)
	all.await("client", "error")
	all.do("close", "", "", nil)

	const life = 5 * time.Second
	expired := time.After(life + time.Second)
	for _, p := range all {
		if got := p.said("untrusted", "live"); len(got) > 0 {
			t.Errorf("%s trusts any certificate", p.language)
		}
		p.options["ca"], p.options["tokens"] = w.ca, []string{token("anna", life, topics...), token("anna", time.Hour, topics...)}
		p.tell("client", "", "", p.options)
	}
	all.tell("sub", "chat", subject, nil)
	all.await("chat", "live")
	<-expired
	large := strings.Repeat("ü€😀", 100_000)
	producer.Produce(
		&kafkatest.Record{Topic: "chat", Key: []byte("tokens"), Value: []byte(large)},
		&kafkatest.Record{Topic: "chat", Key: []byte("tokens"), Value: []byte{0xff, 0},
			Headers: []kgo.RecordHeader{{Key: "text", Value: []byte("é")}, {Key: "bytes", Value: []byte{0xfe}}}})
	want := []any{object{"data": large}, object{"data": object{"b64": "/wA="}, "headers": object{"text": "é", "bytes": object{"b64": "/g=="}}}}
	for _, p := range all {
		p.until("to get records after its first token", func() bool { return len(p.said("chat", "msg")) >= 2 })
		got := p.said("chat", "msg")
		if err := (variables{}).match(want, []any{got[0].Fields, got[1].Fields}); err != nil {
			t.Errorf("%s: %v", p.language, err)
		}
	}
}
