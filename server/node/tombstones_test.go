package node

import (
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// An orderShop is a cluster that shows orders under their customers. Node 0 is a voter, and node 1 an edge.
type orderShop struct {
	*aCluster
	fake     *kafkatest.FakeCluster
	producer *kafkatest.Producer
}

func newOrderShop(t *testing.T, partitions int, template string) *orderShop {
	fake := kafkatest.Fake(t)
	k := &aKafka{brokers: fake.Brokers()}
	k.create(t, "orders", partitions, map[string]string{"cleanup.policy": "compact"})
	mine, err := bridge.ParseMapping("mine+state=orders:" + template)
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, k, 1, "orders", func(cfg *config.Config) {
		withEdges(cfg)
		asOwnPeer(cfg)
		cfg.Mappings, cfg.CacheTTL = []*bridge.Mapping{mine}, 5*time.Second
	})
	c.addEdge("e1")
	s := &orderShop{aCluster: c, fake: fake, producer: kafkatest.NewProducer(t, k.brokers)}
	// These records get no subject. They keep compaction from moving the start of a log, which would be a gap of its own.
	for i := range 8 * partitions {
		s.producer.Produce(&kafkatest.Record{Topic: "orders", Key: fmt.Append(nil, "first", i), Value: []byte(`{}`)})
	}
	s.waitIngested("orders")
	return s
}

// anOrder returns the record of an order, or its tombstone if it has no customer.
func anOrder(key, customer string) *kafkatest.Record {
	r := &kafkatest.Record{Topic: "orders", Key: []byte(key)}
	if customer != "" {
		r.Value = fmt.Appendf(nil, `{"to":%q}`, customer)
	}
	return r
}

func (s *orderShop) write(records ...*kafkatest.Record) {
	s.producer.Produce(records...)
	s.waitIngested("orders")
	time.Sleep(time.Second) // The edge node gets the records.
}

// vectorNow returns the vector of a client that subscribes now.
func (s *orderShop) vectorNow() string {
	k := dial(s.t, s.addr(0))
	defer k.c.CloseNow()
	return vectorText(k.sub("/mine/*", "").At)
}

// rebuildState restarts the nodes without the voter's disk, so that the state has only what compaction has left.
func (s *orderShop) rebuildState() {
	time.Sleep(10 * time.Second) // The voter commits its positions to Kafka meanwhile.
	s.stop(1)
	s.stop(0)
	if err := os.RemoveAll(s.nodes[0].cfg.DataDir); err != nil {
		s.t.Fatal(err)
	}
	s.start(0)
	s.start(1)
	s.waitReady()
	s.waitIngested("orders")
}

func (s *orderShop) catchUp(node int, subject, start string) (subbed *frame, msgs []*frame) {
	k := dial(s.t, s.addr(node))
	defer k.c.CloseNow()
	return k.sub(subject, start), k.backlog(subject)
}

// describeRecords returns what must be the same on each route, in the order of partitions.
func describeRecords(msgs []*frame) (all []string) {
	for _, m := range byPartition(msgs) {
		all = append(all, fmt.Sprint(m.Subject, m.Pos, m.TS, m.Null, m.value(), m.Headers))
	}
	return all
}

// Kafka lacks the tombstones of a mapping, so a client that resumed from before the cache was told that it had
// recovered, and kept its deleted rows. It must get what a client got that stayed connected.
func TestAResumeGetsTheTombstonesOfAMapping(t *testing.T) {
	t.Parallel()
	// The larger case has more keys than one query goes through, and more tombstones than one answer has.
	for _, orders := range []int{12, 9000} {
		t.Run(fmt.Sprint(orders), func(t *testing.T) {
			t.Parallel()
			simnet.Bubble(t, func(t *testing.T) {
				s := newOrderShop(t, 2, "${to}/${key}")
				var created, changed []*kafkatest.Record
				frames := 0
				for i := range orders {
					// All of Cleo's orders leave, so her reader skips Kafka's log with the key index.
					created = append(created, anOrder(fmt.Sprint(i), []string{"anna", "anna", "anna", "cleo", "cleo", "anna"}[i%6]))
					changed = append(changed, anOrder(fmt.Sprint(i), []string{"", "ben", "anna"}[i%3]))
					frames += []int{1, 2, 1}[i%3]
				}
				s.write(created...)
				time.Sleep(time.Second)
				vector, since := s.vectorNow(), time.Now().UnixMilli()
				witness := dial(t, s.addr(0))
				witness.sub("/mine/*", "")
				witness.backlog("/mine/*")
				s.producer.Produce(changed...)
				var all []*frame
				for range frames {
					all = append(all, witness.want("msg"))
				}
				_ = witness.c.CloseNow()
				s.waitEvicted("orders", "mine")

				for _, subject := range []string{"/mine/*", "/mine/anna/*", "/mine/ben/*", "/mine/cleo/*", "/mine/anna/0", "/mine/anna/1", "/mine/anna/2", "/mine/nobody/0"} {
					prefix, isPattern := strings.CutSuffix(subject, "*")
					want := describeRecords(slices.DeleteFunc(slices.Clone(all), func(m *frame) bool {
						return m.Subject != subject && !(isPattern && strings.HasPrefix(m.Subject, prefix))
					}))
					for node := range s.nodes {
						check := func(route string, msgs []*frame, complaints ...any) {
							t.Helper()
							if got := describeRecords(msgs); !slices.Equal(got, want) || strings.Trim(fmt.Sprint(complaints...), "[] ") != "" {
								t.Errorf("%s of %s on node %d has %d records, want %d: %.300s, %v", route, subject, node, len(got), len(want), fmt.Sprint(got), complaints)
							}
						}
						subbed, msgs := s.catchUp(node, subject, `,"resume":`+vector)
						check("a resume", msgs, subbed.Gap, subbed.Warnings)
						subbed, msgs = s.catchUp(node, subject, fmt.Sprint(`,"since":`, since))
						check("since", msgs, subbed.Gap, subbed.Warnings)

						msgs = nil
						for at, more := vector, true; more; {
							head, page := getHistory(t, s.addr(node), url.Values{"subject": {subject}, "resume": {at}, "limit": {"700"}})
							msgs, at, more = append(msgs, page...), head.Get("Tidewire-Vector"), head.Get("Tidewire-More") == "true"
							if warning := head.Get("Tidewire-Warning"); warning != "" {
								t.Errorf("the history of %s has the warning %q", subject, warning)
							}
						}
						check("a history", msgs)
					}
				}
			})
		})
	}
}

// A node that builds its state after a compaction cannot know under which subject a deleted row was.
func TestAResumeGetsAGapForUnknownTombstones(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		s := newOrderShop(t, 1, "${to}/${key}")
		s.write(anOrder("deleted", "anna"), anOrder("stays", "anna"))
		vector := s.vectorNow()
		s.write(anOrder("deleted", ""), anOrder("stays", "anna"))
		s.write(anOrder("stays", "anna")) // Compaction spares the last batch of a log.
		later := s.vectorNow()
		s.fake.Compact()
		s.rebuildState()
		s.write(anOrder("stays", ""))
		s.waitEvicted("orders", "mine")

		for i, c := range []struct {
			subject, start, gap string
			warns               bool
		}{
			{"/mine/anna/*", `,"resume":` + vector, "evicted", true},
			{"/mine/anna/deleted", `,"resume":` + vector, "evicted", true},
			{"/mine/anna/*", `,"since":0`, "", true}, // This client has no rows that could be outdated.
			{"/mine/anna/*", `,"resume":` + later, "", false},
		} {
			subbed, msgs := s.catchUp(i%2, c.subject, c.start)
			hasRecovered := subbed.Recovered != nil && *subbed.Recovered
			if subbed.Gap != c.gap || c.gap != "" && hasRecovered || strings.Contains(fmt.Sprint(subbed.Warnings), "Deletions and moves") != c.warns {
				t.Errorf("%s with %s: %+v", c.subject, c.start, subbed)
			}
			if strings.HasSuffix(c.subject, "*") && (len(msgs) == 0 || !msgs[len(msgs)-1].Null) {
				t.Errorf("%s with %s lacks the tombstone that the node knows: %v", c.subject, c.start, describeRecords(msgs))
			}
		}
		head, _ := getHistory(t, s.addr(0), url.Values{"subject": {"/mine/anna/*"}, "resume": {vector}})
		if !strings.Contains(fmt.Sprint(head.Values("Tidewire-Warning")), "Deletions and moves") || head.Get("Tidewire-Since-Limited") != "evicted" {
			t.Errorf("a history does not say that tombstones are missing: %v", head)
		}
	})
}

// Other settings take rows from their subjects without any record, so not even a client at the head has recovered.
func TestAResumeGetsAGapAfterTheMappingHasChanged(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		s := newOrderShop(t, 2, "${to}/${key}")
		s.write(&kafkatest.Record{Topic: "orders", Key: []byte("1"), Value: []byte(`{"to":"anna","by":"ben"}`)})
		before := s.vectorNow()
		restart := func(template string) {
			mine, _ := bridge.ParseMapping("mine+state=orders:" + template)
			s.stop(1)
			s.stop(0)
			for i, n := range s.nodes {
				n.cfg.Mappings = []*bridge.Mapping{mine}
				s.start(i)
			}
			s.waitReady()
			time.Sleep(20 * time.Second) // The resync point closes meanwhile.
		}
		check := func(when, subject, vector, gap string) {
			t.Helper()
			for node := range s.nodes {
				if subbed, _ := s.catchUp(node, subject, `,"resume":`+vector); subbed.Gap != gap {
					t.Errorf("%s, %s on node %d has the gap %q, want %q", when, subject, node, subbed.Gap, gap)
				}
			}
		}
		restart("${to}/${key}")
		check("with the same mapping", "/mine/anna/*", before, "")
		restart("${by}/${key}")
		check("with another mapping", "/mine/anna/*", before, "evicted")
		check("with another mapping", "/mine/anna/1", before, "evicted")
		check("with another mapping", "/mine/ben/1", before, "")

		s.write(anOrder("2", "anna"))
		after := s.vectorNow()
		restart("${by}/${key}")
		check("after one more restart", "/mine/anna/*", before, "evicted")
		check("after one more restart", "/mine/anna/*", after, "")
	})
}

// The tombstones must neither be lost within a gap's range, nor overtake that gap.
func TestTombstonesAmongUnreadableRecords(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		s := newOrderShop(t, 1, "${to[*]}/${key}")
		order := func(key string, customers int) *kafkatest.Record {
			to := []string{`"anna"`}
			for i := 1; i < customers; i++ {
				to = append(to, fmt.Sprintf(`"c%d"`, i))
			}
			return &kafkatest.Record{Topic: "orders", Key: []byte(key), Value: []byte(`{"to":[` + strings.Join(to, ",") + `]}`)}
		}
		s.write(order("1", 1))
		vector := s.vectorNow()
		s.write(order("too many subjects", 100), anOrder("1", ""), order("again", 100), order("2", 1))
		s.waitEvicted("orders", "mine")

		k := dial(t, s.addr(0))
		k.sub("/mine/*", `,"resume":`+vector)
		var got []string
		for f := k.next(); f.Op != "live"; f = k.next() {
			if f.Op != "at" {
				got = append(got, fmt.Sprint(f.Op, " ", f.Subject, " ", f.Null))
			}
		}
		if want := []string{"gap /mine/* false", "msg /mine/anna/1 true", "gap /mine/* false", "msg /mine/anna/2 false"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
