package phonetest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// open starts the apps' lists of a shop. They must first show what they have stored, then the truth.
func (all phones) open(s *shop, stored orders) {
	all.tell("list", "all", s.subject(), nil)
	all.tell("list", "open", s.subject(), object{"filter": "state=open"})
	all.show("all", s.orders)
	all.show("open", s.orders.where(isOpen))
	for _, p := range all {
		// A list that is live at once may skip its stored snapshot.
		if e := p.await("all", "snapshot"); e.Fields["live"] != true && stored.differ(e) != nil {
			p.t.Errorf("%s had stored something else: %v", p.language, stored.differ(e))
		}
	}
	all.do("pause", "", "", nil)
	all.kill()
}

// compaction deletes orders while the apps do not run, and lets Kafka forget these deletions.
func compaction(t *testing.T, w *world) {
	s := w.newShop(t, "compacted")
	s.fill(100)
	all := w.newPhones(t)
	all.open(s, nil)
	stored := maps.Clone(s.orders)
	var changes []*kafkatest.Record
	for id := range 10 {
		changes = append(changes, s.record(fmt.Sprint(id), ""), s.record(10+id, "paid"))
	}
	s.producer.Produce(changes...) // at once: a later record would let Kafka forget them before the nodes have read them
	w.served(t, s)
	eventually(t, "Kafka to forget the deletions", func() bool {
		for key := range 8 { // only a new record closes a segment
			s.producer.Produce(&kafkatest.Record{Topic: s.topic, Key: fmt.Append(nil, "ben/", key), Value: []byte("1")})
		}
		return !slices.ContainsFunc(kafkatest.ReadCommitted(t, w.kafka.Brokers(), s.topic), func(r kafkatest.Record) bool {
			return strings.HasPrefix(string(r.Key), "anna/") && s.orders["/"+s.topic+"/"+string(r.Key)] == nil
		})
	})
	all.start()
	all.open(s, stored)
}

// retention lets Kafka remove old orders, for which no null comes, while the apps do not run.
func retention(t *testing.T, w *world) {
	s := w.newShop(t, "brief")
	var old []*kafkatest.Record
	for id := range 50 {
		old = append(old, s.record(id, "open"))
		old[id].Timestamp = time.Now().Add(-48 * time.Hour)
	}
	s.producer.Produce(old...)
	s.producer.Produce(s.record("new", "open")) // in a new segment
	all := w.newPhones(t)
	all.open(s, nil)
	stored := s.orders
	s.orders = stored.where(func(subject string, _ object) bool { return strings.HasSuffix(subject, "new") })
	w.kafka.SetTopicConfig(s.topic, map[string]string{"retention.ms": "86400000"})
	w.served(t, s)
	all.start()
	all.open(s, stored)
}
