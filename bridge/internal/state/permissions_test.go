package state_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
)

func withPermissionTables(c *bridge.Config) { c.Deciding = []string{"mine", "orders"} }

// keys returns the keys with a prefix, with a ? after each uncertain one. If the lookup fails, it returns the error.
func (n *shopNode) keys(topic, prefix string) string {
	var found []string
	_, err := n.Keys(topic, []byte(prefix), true, 100, func(key []byte, certain bool) bool {
		found = append(found, string(key)+map[bool]string{false: "?"}[certain])
		return true
	})
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(found, " ")
}

func (n *shopNode) wantKeys(when, topic, want string) {
	n.s.t.Helper()
	if got := n.keys(topic, ""); got != want && !(strings.HasPrefix(want, "error") && strings.HasPrefix(got, want)) {
		n.s.t.Errorf("%s: %s has %q, want %q", when, topic, got, want)
	}
}

func (n *shopNode) warns(of string) bool { return strings.Contains(fmt.Sprint(n.WrongLists()), of) }

// watchRemovals returns a function that reports whether the node has called the OnKeyLost callback since that
// function's last call.
func watchRemovals(n *shopNode) func() bool {
	var called atomic.Bool
	n.OnKeyLost(func(string, []byte) { called.Store(true) })
	return func() bool { return called.Swap(false) }
}

// hold starts or stops hiding what is written to a partition, as an open transaction does.
func (s *shop) hold(partition int32, held bool) {
	s.k.Do(func() {
		p := s.k.Part(orders(partition))
		p.Held = 0
		if held {
			p.Held = p.End + 1
		}
	})
}

func (s *shop) write(partition int32, key, value string) {
	s.k.Write(orders(partition), key, value)
	time.Sleep(10 * time.Millisecond)
}

func TestOnlyARemovedKeyIsReported(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		n := s.start(t.TempDir(), "", nil, withPermissionTables)
		wasRemovalReported := watchRemovals(n)
		time.Sleep(time.Second)
		for _, step := range []struct {
			key, customer, want string
			narrows             bool
		}{{"b", "anna", "anna/a anna/b", false}, {"b", "anna", "anna/a anna/b", false}, {"b", "ben", "anna/a ben/b", true}, {"a", "", "ben/b", true}} {
			s.order(0, step.key, step.customer)
			n.wantKeys(fmt.Sprint(step), "mine", step.want)
			if got := wasRemovalReported(); got != step.narrows {
				t.Errorf("%v: reported %t", step, got)
			}
		}
		s.k.Evict(Orders0, 100)
		time.Sleep(10 * time.Second)
		if n.wantKeys("after retention", "mine", ""); !wasRemovalReported() {
			t.Error("retention is not reported")
		}
	})
}

// A member is removed while a node is down, and an open transaction hides the removal. The restarted node has read all
// that it can, and serves lists. It must not grant permissions yet.
func TestRestartedNodeFailsClosedUntilItIsFresh(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.order(0, "a", "anna")
		n := s.start(dir, "", nil, withPermissionTables)
		time.Sleep(time.Second)
		n.wantKeys("at first", "mine", "anna/a")
		n.Stop()
		s.hold(0, true)
		s.order(0, "a", "")
		n = s.start(dir, "", nil, withPermissionTables)
		edge := s.start("", "", n, withPermissionTables)
		(&app{topic: "mine"}).want(n, viaResync, "anna/a")
		for range 20 {
			n.wantKeys("voter", "mine", "error")
			edge.wantKeys("edge", "mine", "error")
			time.Sleep(3 * time.Second)
		}
		s.hold(0, false)
		time.Sleep(time.Second)
		n.wantKeys("voter, after the transaction", "mine", "")
		edge.wantKeys("edge, after the transaction", "mine", "")
	})
}

func TestTableThatLagsFailsClosed(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		n := s.start(t.TempDir(), "", nil, withPermissionTables)
		wasRemovalReported := watchRemovals(n)
		time.Sleep(time.Second)
		s.hold(1, true)
		s.order(1, "b", "ben")
		time.Sleep(29 * time.Second)
		if n.wantKeys("a short lag", "orders", "a"); wasRemovalReported() || n.warns("no permission") {
			t.Error("a short lag is reported")
		}
		time.Sleep(5 * time.Second)
		if n.wantKeys("a long lag", "orders", "error: the node is more than 30s behind"); !wasRemovalReported() || !n.warns("open transaction") {
			t.Error("a long lag is not reported")
		}
		s.hold(1, false)
		time.Sleep(time.Second)
		n.wantKeys("after it", "orders", "a b")
	})
}

// The last records of a Kafka leader may never reach its followers, and be truncated. The end offset that included them
// must not count as lag.
func TestEndThatKafkaDropsIsNoLag(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		n := s.start(t.TempDir(), "", nil, withPermissionTables)
		wasRemovalReported := watchRemovals(n)
		s.hold(0, true)
		s.order(0, "b", "ben")
		time.Sleep(5 * time.Second)
		s.k.Truncate(Orders0, 1)
		s.hold(0, false)
		time.Sleep(time.Minute)
		if n.wantKeys("afterwards", "orders", "a"); wasRemovalReported() {
			t.Error("clients were suspended")
		}
	})
}

func TestLastKnownTableAppliesWithoutKafka(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.order(0, "a", "anna")
		n := s.start(dir, "", nil, withPermissionTables)
		time.Sleep(time.Second)
		s.k.Do(func() { s.k.Away = true })
		time.Sleep(5 * time.Minute)
		n.wantKeys("a node that runs", "orders", "a")
		n.Stop()
		n = s.start(dir, "", nil, withPermissionTables)
		time.Sleep(time.Minute)
		n.wantKeys("a node that starts", "orders", "error")
	})
}

// denyingOffsets denies requests for end offsets, as Kafka does for a user without access to the topic.
type denyingOffsets struct {
	port.Offsets
	refuses atomic.Bool
}

func (o *denyingOffsets) End(ctx context.Context, tp port.TopicPartition) (port.Offset, error) {
	if o.refuses.Load() {
		return 0, port.ErrMayNotRead
	}
	return o.Offsets.End(ctx, tp)
}

// Somebody changes the ACLs of a permission table's topic. The node must not take Kafka's denial for an outage, or it
// would keep delivering other topics according to the outdated table.
func TestTableThatKafkaDeniesFailsClosed(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		offsets := &denyingOffsets{Offsets: s.k}
		n := s.start(t.TempDir(), "", nil, withPermissionTables, func(c *bridge.Config) { c.Offsets = offsets })
		wasRemovalReported := watchRemovals(n)
		refuseFor := func(d time.Duration) {
			offsets.refuses.Store(true)
			time.Sleep(d)
			offsets.refuses.Store(false)
		}
		time.Sleep(time.Second)
		refuseFor(20 * time.Second)
		time.Sleep(time.Minute)
		if n.wantKeys("after a short refusal", "mine", "anna/a"); wasRemovalReported() {
			t.Error("clients were suspended")
		}
		refuseFor(35*time.Second + time.Millisecond)
		if n.wantKeys("a long refusal", "mine", "error"); !wasRemovalReported() || !n.warns("the Kafka user may") {
			t.Error("it is not reported")
		}
		time.Sleep(5 * time.Second)
		n.wantKeys("after it", "mine", "anna/a")
	})
}

// An unreadable value may say anything, so its key is uncertain. That survives a restart, is transferred to edge nodes,
// and ends when the key is written again.
func TestUnreadableValueMakesItsKeyUncertain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.order(0, "a", "anna")
		s.order(0, "b", "ben")
		n := s.start(dir, "", nil, withPermissionTables)
		wasRemovalReported := watchRemovals(n)
		time.Sleep(time.Second)
		s.write(0, "a", "\x00\x00\x00\x00\x07 not JSON")
		if n.wantKeys("live", "mine", "anna/a? ben/b"); !wasRemovalReported() || !n.warns("write those rows again") {
			t.Error("it is not reported")
		}
		n.Stop()
		s.compact()
		n = s.start(dir, "", nil, withPermissionTables)
		edge := s.start("", "", n, withPermissionTables)
		time.Sleep(time.Second)
		n.wantKeys("after a restart", "mine", "anna/a? ben/b")
		edge.wantKeys("on an edge", "mine", "anna/a? ben/b")
		s.order(0, "a", "cleo")
		edge.wantKeys("written again", "mine", "ben/b cleo/a")
	})
}

// An unreadable batch may have changed any older key of its partition.
func TestUnreadableBatchMakesOlderKeysUncertain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		s.order(1, "b", "ben")
		n := s.start(t.TempDir(), "", nil, withPermissionTables)
		wasRemovalReported := watchRemovals(n)
		time.Sleep(time.Second)
		s.k.Damage(Orders0, 1, true)
		s.order(0, "a", "")
		s.order(0, "c", "cleo")
		time.Sleep(time.Second)
		if !wasRemovalReported() {
			t.Error("it is not reported")
		}
		later := s.start(t.TempDir(), "", nil, withPermissionTables)
		time.Sleep(time.Second)
		for _, n := range []*shopNode{n, later} {
			n.wantKeys("after the batch", "orders", "a? b c")
			n.wantKeys("after the batch", "mine", "anna/a? ben/b cleo/c")
		}
		s.order(0, "a", "ben")
		n.wantKeys("written again", "mine", "ben/a ben/b cleo/c")
	})
}

// A key that is encoded differently may hash to any partition, so it makes the older keys of all partitions uncertain.
func TestUnreadableKeyMakesAllOlderKeysUncertain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		const row = `{"c":"anna"}`
		s.write(0, Written(1, "a"), row)
		s.order(1, Written(1, "odd"), "")
		s.write(0, Written(1, "b"), row)
		n := s.start(t.TempDir(), "", nil, withPermissionTables, WithSchemaKeys(NewSchemaRegistry("k")))
		time.Sleep(time.Second)
		n.wantKeys("afterwards", "mine", "anna/k(a)? anna/k(b)")
		n.wantKeys("afterwards", "orders", "k(a)? k(b)")
	})
}

// A connector reports a TRUNCATE in one record without a key. All older rows may be gone, so they must stop granting
// permissions.
func TestTruncateMakesAllOlderKeysUncertain(t *testing.T) {
	events := &port.RecordFormat{Name: "events", Key: port.Decoded, Value: port.Decoded}
	events.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		if string(r.Value) != "truncate" {
			return r, nil
		}
		r.Key, r.Value = []byte(port.Withheld), []byte(port.Withheld)
		return r, errors.New("the table was truncated")
	}
	format := func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return events } }
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		s.order(1, "b", "ben")
		n := s.start(t.TempDir(), "", nil, withPermissionTables, format)
		wasRemovalReported := watchRemovals(n)
		time.Sleep(time.Second)
		s.write(0, "", "truncate")
		if !wasRemovalReported() {
			t.Error("it is not reported")
		}
		s.order(1, "b", "ben")
		later := s.start(t.TempDir(), "", nil, withPermissionTables, format)
		time.Sleep(time.Second)
		for _, n := range []*shopNode{n, later} {
			n.wantKeys("afterwards", "orders", "a? b")
			n.wantKeys("afterwards", "mine", "anna/a? ben/b")
		}
	})
}

// While the schema registry is down, no value of a table can be read. The keys must then be uncertain and not count as
// removed, even beyond maxUnreadableKeys.
func TestManyUnreadableValuesStayUncertain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start("", "", nil, withPermissionTables)
		for _, value := range []string{`{"c":"anna"}`, "not JSON"} {
			for i := range 4200 {
				s.k.Write(Orders0, fmt.Sprint(i), value)
			}
			time.Sleep(time.Second)
		}
		if got := n.keys("mine", "anna/4199"); got != "anna/4199?" {
			t.Errorf("the last row is %q", got)
		}
	})
}

func TestKeysCountsTombstonesAndStops(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for _, key := range []string{"b", "c"} {
			s.order(0, key, "anna")
		}
		n := s.start("", "", nil, withPermissionTables)
		time.Sleep(time.Second)
		for i := range 64 {
			s.order(0, fmt.Sprint("a", i), "anna")
			s.order(0, fmt.Sprint("a", i), "")
		}
		for most, want := range []string{"1 []", "2 []", "3 []", "4 [b]", "4 [b c]"} {
			var found []string
			seen, _ := n.Keys("orders", nil, true, most, func(key []byte, _ bool) bool {
				found = append(found, string(key))
				return true
			})
			if got := fmt.Sprint(seen, found); got != want {
				t.Errorf("at most %d: %s, want %s", most, got, want)
			}
		}
	})
}

// An earlier release did not track unreadable records, so its index must be rebuilt before permissions rely on it.
func TestIndexOfAnEarlierReleaseIsReadAgain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.order(0, "a", "anna")
		s.write(0, "a", "not JSON")
		voter := s.start(t.TempDir(), "", nil)
		asReleased := withManifests(func(n *state.Manifest) error {
			for name, saved := range n.Indexes {
				saved.Unreadable.Complete, saved.Unreadable.Keys = false, nil
				n.Indexes[name] = saved
			}
			return nil
		})
		edge := s.start("", "", voter, asReleased, withPermissionTables)
		withoutRules := s.start(dir, "", voter, asReleased) // This node saves the index that it gets.
		time.Sleep(time.Second)
		edge.wantKeys("an edge", "mine", "anna/a?")
		withoutRules.Stop()
		n := s.start(dir, "", nil, withPermissionTables)
		time.Sleep(time.Second)
		n.wantKeys("a voter", "mine", "anna/a?")
	})
}

// One record moves an order to another customer. The mapping must report the removal of the old subject before the
// record enters the topic's cache, or the old customer could read it.
func TestRemovalIsReportedBeforeAnyReaderSeesItsRecord(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		var mu sync.Mutex
		var events []string
		note := func(event string) {
			mu.Lock()
			defer mu.Unlock()
			events = append(events, event)
		}
		sold, err := bridge.ParseMapping("sold+state=orders:${s}/${c}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		n := s.start("", "", nil, func(c *bridge.Config) {
			c.Mappings = append(c.Mappings, sold)
			c.Deciding = []string{"mine", "sold"}
			c.Arriving = func(_ bridge.TopicPartition, records []bridge.Record, _ []bridge.Position) {
				if len(records) > 0 {
					note("cached")
				}
			}
		})
		n.OnKeyLost(func(string, []byte) { note("removed") })
		time.Sleep(time.Second)
		mu.Lock()
		events = nil
		mu.Unlock()
		s.order(0, "a", "ben")
		mu.Lock()
		defer mu.Unlock()
		if got, want := strings.Join(events, " "), "removed removed cached cached cached"; got != want {
			t.Errorf("the events are %q, want %q", got, want)
		}
	})
}

// A removal may be the first record of a new partition, or follow lost records. No index sees it at first, so
// permissions must end before it is cached.
func TestUnindexedRecordEndsPermissionsBeforeItIsCached(t *testing.T) {
	for name, write := range map[string]func(s *shop){
		"new partition": func(s *shop) {
			s.k.Write(orders(2), "a", `{"c":"ben"}`)
			s.leader.TopicsChanged(TopicMap("orders", 3, 1))
		},
		"lost records": func(s *shop) {
			s.hold(0, true)
			s.order(0, "a", "ben")
			s.order(0, "b", "ben")
			s.k.Evict(Orders0, 2) // Retention deletes the first of them before any node has read it.
			s.hold(0, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.order(0, "a", "anna")
				var reported, armed atomic.Bool
				var cached atomic.Int32
				n := s.start("", "", nil, withPermissionTables, func(c *bridge.Config) {
					c.Arriving = func(tp bridge.TopicPartition, records []bridge.Record, _ []bridge.Position) {
						if !armed.Load() || len(records) == 0 {
							return
						}
						cached.Add(1)
						if !reported.Load() {
							t.Errorf("%v gets a record before anything is reported", tp)
						}
					}
				})
				n.OnKeyLost(func(string, []byte) { reported.Store(armed.Load()) })
				time.Sleep(time.Second)
				armed.Store(true)
				write(s)
				time.Sleep(10 * time.Second)
				if cached.Load() == 0 {
					t.Error("no record has arrived")
				}
				if got := n.keys("mine", "anna/"); got != "" && !strings.HasPrefix(got, "error") {
					t.Errorf("anna still has %s", got)
				}
			})
		})
	}
}
