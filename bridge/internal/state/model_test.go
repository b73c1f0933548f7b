package state_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// A stateReaderModel is a client that follows the state of a partition. It reads the state, is
// interrupted, and then asks for the changes.
type stateReaderModel struct {
	held      map[string]string
	at, whole bridge.Position
	fresh     bool // fresh means that the client started without a state, and has not read all of it yet.
}

// follow requests the state once, and reads it until stop returns true. It reports whether it got
// all of it.
func (c *stateReaderModel) follow(t *testing.T, n *Node, q bridge.StateQuery, stop func() bool) bool {
	t.Helper()
	if c.held == nil {
		c.held = map[string]string{}
	}
	q.After, q.Most = c.at, 1000
	if c.fresh {
		q.Whole = c.whole
	}
	s, err := n.State(Context(t), q)
	if errors.Is(err, bridge.ErrStateForgotten) {
		*c = stateReaderModel{}
		return false
	}
	var again *bridge.UnavailableError
	if errors.As(err, &again) {
		return false
	}
	if err != nil {
		t.Fatal(err)
	}
	if c.at == (bridge.Position{}) {
		c.fresh, c.whole = true, s.Head
	}
	err = s.Read(Context(t), nil, func(batch bridge.Replayed) error {
		for _, r := range batch.Records {
			if !r.Pos.After(c.at) || r.Pos.After(batch.At) {
				t.Errorf("%v comes after %v, in a batch up to %v", r.Pos, c.at, batch.At)
			}
			if r.Value == nil {
				delete(c.held, string(r.Key))
			} else {
				c.held[string(r.Key)] = string(r.Value)
			}
		}
		if c.at = batch.At; stop() {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil && !errors.As(err, &again) {
		t.Fatal(err)
	}
	if err != nil || c.at != s.Head {
		return false
	}
	c.fresh = false
	return true
}

// Clients follow the state through random changes, deletions, compactions, truncations and
// interruptions. In the end each has what a simple reader of the whole partition finds.
func TestStateModel(t *testing.T) {
	for seed := range race.Less[uint64](20, 5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { stateModel(t, rand.New(rand.NewPCG(seed, 29))) })
		})
	}
}

// modelMappings are the mappings whose states the model's clients follow, in addition to the topic itself.
var modelMappings = []string{"by-customer+state=orders:${value.c}/${key}", "by-member+state=orders:${value.m[*]}/${key}"}

// subjects returns the expected state of a mapping for a given state of its source topic: the same values, keyed by
// subject.
func subjects(t *testing.T, m *bridge.Mapping, state map[string]string) map[string]string {
	out := map[string]string{}
	for key, value := range state {
		keys, _, err := m.KeysOf(nil, bridge.Record{Key: []byte(key), Value: []byte(value)})
		if err != nil {
			t.Fatal(err)
		}
		for _, subject := range keys {
			out[string(subject)] = value
		}
	}
	return out
}

// A follower starts from a complete state, and then applies every live record that its node delivers.
type follower struct {
	n    *Node
	tp   bridge.TopicPartition
	held map[string]string
	from bridge.Position
	seen *deliveredRecords
}

type deliveredRecords struct {
	mu   sync.Mutex
	list map[bridge.TopicPartition][]bridge.ReplayedRecord
}

func (a *deliveredRecords) add(tp bridge.TopicPartition, records []bridge.Record, positions []bridge.Position) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, r := range records {
		a.list[tp] = append(a.list[tp], bridge.ReplayedRecord{Record: r, Pos: positions[i]})
	}
}

// state returns the current state of the follower. ok is false if records were truncated meanwhile,
// because the client would have to start over.
func (f *follower) state(t *testing.T) (_ map[string]string, ok bool) {
	f.n.Replica.StartedPartition(f.tp).View(func(l *ledger.Ledger) { ok = !l.ResetSince(f.from.Epoch) })
	last := f.from
	for _, r := range f.seen.list[f.tp] {
		if !r.Pos.After(f.from) {
			continue
		}
		if ok && !r.Pos.After(last) {
			t.Errorf("%v: %v comes after %v", f.tp, r.Pos, last)
		}
		last = r.Pos
		if r.Value == nil {
			delete(f.held, string(r.Key))
		} else {
			f.held[string(r.Key)] = string(r.Value)
		}
	}
	return f.held, ok
}

func stateModel(t *testing.T, r *rand.Rand) {
	k, tp := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}
	var mappings []*bridge.Mapping
	for _, text := range modelMappings {
		m, err := bridge.ParseMapping(text)
		if err != nil {
			t.Fatal(err)
		}
		mappings = append(mappings, m)
	}
	var seen []*deliveredRecords // seen has the live records that each node has delivered.
	withMappings := func(c *bridge.Config) {
		a := &deliveredRecords{list: map[bridge.TopicPartition][]bridge.ReplayedRecord{}}
		seen = append(seen, a)
		c.Mappings, c.Arriving = mappings, a.add
	}
	var followers []*follower
	written := 0
	write := func() {
		k.Do(func() {
			for range 1 + r.IntN(4) {
				rec := bridge.Record{Key: fmt.Appendf(nil, "%d", r.IntN(25))}
				if written++; r.IntN(3) > 0 {
					rec.Value = fmt.Appendf(nil, `{"n":%d,"c":%d,"m":[%d,%d]}`, written, r.IntN(3), r.IntN(4), r.IntN(4))
				}
				k.Part(tp).Append(rec)
			}
		})
	}
	k.Do(func() { k.Part(tp).Leaders, k.Slow = ledger.LeaderList{{Leader: 0, First: 0}}, time.Millisecond })
	for range 20 {
		write()
	}
	raft := NewRaft()
	nodes := []*Node{raft.AddNode(t, k, "n1", withState, withMappings, func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })}
	nodes[0].TopicsChanged(TopicMap("orders", 1, 1))
	nodes[0].TakeLead()
	if err := nodes[0].Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	clients := make([]stateReaderModel, 9)
	topics := []string{"orders", mappings[0].Name, mappings[1].Name}
	query := func(i int) bridge.StateQuery {
		return bridge.StateQuery{TP: bridge.TopicPartition{Topic: topics[i%3], Partition: 0}, Prefix: true}
	}
	wanted := func(i int) map[string]string {
		if i%3 == 0 {
			return k.Newest(tp)
		}
		return subjects(t, mappings[i%3-1], k.Newest(tp))
	}
	step := func() {
		switch r.IntN(12) {
		case 0, 1:
			k.Compact(tp, nodes[0].Next(tp), r)
		case 2:
			if r.IntN(6) == 0 {
				var end bridge.Offset
				k.Locked(func() { end = k.Part(tp).End })
				k.Elect(tp, end-bridge.Offset(r.IntN(4)))
			}
		case 3, 4:
			time.Sleep(time.Duration(r.IntN(20)) * time.Millisecond)
		default:
			write()
		}
	}
	for i := range 300 {
		if i == 100 { // A second node joins, which does not know the earlier deletions.
			time.Sleep(time.Second)
			for range 5 {
				k.Compact(tp, nodes[0].Next(tp), r)
			}
			raft.Hold(0, "n2", true)
			n := raft.AddNode(t, k, "n2", withState, withMappings)
			n.TopicsChanged(TopicMap("orders", 1, 1))
			raft.Join(t, n, nodes[0])
			for range 5 { // These records arrive while the node is still reading older ones.
				write()
				time.Sleep(time.Millisecond)
			}
			nodes = append(nodes, n)
		}
		if i == 101 || i == 200 {
			time.Sleep(time.Minute)
			for k, n := range nodes {
				for q := range topics {
					var c stateReaderModel
					for !c.follow(t, n, query(q), func() bool { return false }) {
						time.Sleep(time.Second)
					}
					if want := wanted(q); !maps.Equal(c.held, want) {
						t.Errorf("the state of %v on node %s is %v, want %v", query(q).TP, n.ID, c.held, want)
					}
					followers = append(followers, &follower{n, query(q).TP, c.held, c.at, seen[k]})
				}
			}
		}
		step()
		if i%3 == 0 && (i < 60 || i >= 100) {
			c := r.IntN(len(clients))
			clients[c].follow(t, nodes[r.IntN(len(nodes))], query(c), func() bool { step(); return r.IntN(3) == 0 })
		}
	}
	time.Sleep(time.Minute) // This gives the nodes time to notice all changes.
	synctest.Wait()
	for i, f := range followers {
		if held, ok := f.state(t); ok && !maps.Equal(held, wanted(i)) {
			t.Errorf("the follower of %v on node %s has %v, want %v", f.tp, f.n.ID, held, wanted(i))
		}
	}
	for i := range clients {
		c, n, want := &clients[i], nodes[i%len(nodes)], wanted(i)
		for tries := 0; !c.follow(t, n, query(i), func() bool { return false }); tries++ {
			if tries == 10 {
				t.Fatalf("client %d does not finish reading the state", i)
			}
		}
		if !maps.Equal(c.held, want) {
			t.Errorf("client %d of %s has %v, want %v", i, topics[i%3], c.held, want)
		}
	}
}
