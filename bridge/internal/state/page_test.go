package state_test

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// Consecutive pages must contain each key of the state exactly once and in order. The second topic has more keys than a
// walk visits under one lock, and begins with more tombstones than one page may skip.
func TestStateKeysAgainstTheLog(t *testing.T) {
	for _, size := range []struct{ keys, marks, most int }{{60, 0, 7}, {15_000, 66_000, 4500}} {
		const partitions = 3
		r, k := rand.New(rand.NewPCG(1, uint64(size.keys))), NewKafka()
		state := make(map[string]bridge.ListedKey)
		var next [partitions]bridge.Offset
		write := func(key string, value []byte) {
			p := bridge.PartitionFor([]byte(key), partitions)
			k.Do(func() {
				k.Part(bridge.TopicPartition{Topic: "orders", Partition: p}).Append(bridge.Record{Key: []byte(key), Value: value})
			})
			if state[key] = (bridge.ListedKey{Key: []byte(key), Part: int(p), Offset: next[p]}); value == nil {
				delete(state, key)
			}
			next[p]++
		}
		n := NewRaft().AddNode(t, k, "n1", withState)
		n.TopicsChanged(TopicMap("orders", partitions, 1))
		n.TakeLead()
		for p := range int32(partitions) {
			n.WantNext(bridge.TopicPartition{Topic: "orders", Partition: p}, 0)
		}
		for i := range size.marks {
			write(fmt.Sprint("a/-", i), nil)
		}
		for _, key := range []string{"", "a", "a/", "a0", "\xff", "\xff\xff"} {
			write(key, []byte("edge"))
		}
		for range 2 * size.keys {
			write(fmt.Sprintf("%s%d", []string{"a/", "a/", "b/", "\xff"}[r.IntN(4)], r.IntN(size.keys)), [][]byte{nil, {'x'}, {'y'}}[r.IntN(3)])
		}
		for p := range int32(partitions) {
			n.WantNext(bridge.TopicPartition{Topic: "orders", Partition: p}, next[p])
		}

		for _, subject := range []string{"*", "a/*", "\xff*", "c*", "a"} {
			for _, order := range []bridge.Order{bridge.ByKey, bridge.ByKeyReverse, bridge.ByChange} {
				key, prefix := strings.CutSuffix(subject, "*")
				var want []bridge.ListedKey
				for name, l := range state {
					if name == key || prefix && strings.HasPrefix(name, key) {
						want = append(want, l)
					}
				}
				slices.SortFunc(want, func(a, b bridge.ListedKey) int {
					return []int{bytes.Compare(a.Key, b.Key), bytes.Compare(b.Key, a.Key), cmp.Or(a.Part-b.Part, int(b.Offset-a.Offset))}[order]
				})
				q := bridge.KeyQuery{Topic: "orders", Partitions: []int32{0, 1, 2}, Key: []byte(key), Prefix: prefix, Order: order, Most: 1 + r.IntN(size.most), Count: 10_000}
				got, total := allKeys(t, n, q)
				if !slices.EqualFunc(got, want, func(a, b bridge.ListedKey) bool { return bytes.Equal(a.Key, b.Key) && a.Offset == b.Offset }) {
					t.Errorf("%q in order %d, %d at a time: %d keys, want %d", subject, order, q.Most, len(got), len(want))
				}
				if total != len(want) && (total >= 0 || len(want) <= q.Count) {
					t.Errorf("%q: the total is %d, want %d", subject, total, len(want))
				}
			}
		}

		write("a", nil)
		write("a0", []byte("new"))
		for p := range int32(partitions) {
			n.WantNext(bridge.TopicPartition{Topic: "orders", Partition: p}, next[p])
		}
		var read []string
		for p := range int32(partitions) {
			read = append(read, stateOfKeys(t, n, bridge.TopicPartition{Topic: "orders", Partition: p}, "a0", "a", "none")...)
		}
		if !slices.Equal(read, []string{"a0=new"}) {
			t.Errorf("the state of three keys is %q", read)
		}
	}
}

// allKeys reads all pages of a query. With ByChange the result is sorted by partition first.
func allKeys(t *testing.T, n *Node, q bridge.KeyQuery) (all []bridge.ListedKey, total int) {
	t.Helper()
	for {
		list, err := n.StateKeys(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, list.Keys...)
		if q.Order != bridge.ByChange {
			if len(list.Keys) > q.Most {
				t.Fatalf("%d keys, want at most %d", len(list.Keys), q.Most)
			}
			if q.After = list.End; q.After == nil {
				return all, list.Total
			}
			continue
		}
		if !slices.ContainsFunc(list.Parts, func(p bridge.ListedPart) bool { return p.More }) {
			slices.SortStableFunc(all, func(a, b bridge.ListedKey) int { return a.Part - b.Part })
			return all, list.Total
		}
		q.Before = make([]bridge.Offset, len(list.Parts))
		for _, k := range all {
			q.Before[k.Part] = k.Offset
		}
	}
}

// A page of a mapping has the current subjects, and not those that a record had earlier.
func TestStateKeysOfAMapping(t *testing.T) {
	k := NewKafka()
	k.Write(Orders0, "o1", `{"c":7}`, `{"c":8}`)
	k.Write(Orders0, "o2", `{"c":7}`)
	k.Write(Orders0, "o3", `{"c":7,"new":true}`)
	n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine+state=orders:${value.c}/${key}"))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	if err := n.Ready(Context(t), "mine"); err != nil {
		t.Fatal(err)
	}
	n.WantNext(Orders0, 4)
	keys, total := allKeys(t, n, bridge.KeyQuery{Topic: "mine", Partitions: []int32{0}, Key: []byte("7/"), Prefix: true, Order: bridge.ByChange, Most: 1, Count: 10})
	if len(keys) != 2 || total != 2 || string(keys[0].Key) != "7/o3" || string(keys[1].Key) != "7/o2" {
		t.Fatalf("%d keys: %v", total, keys)
	}
	if got := stateOfKeys(t, n, bridge.TopicPartition{Topic: "mine"}, "7/o3", "7/o1"); !slices.Equal(got, []string{`7/o3={"c":7,"new":true}`}) {
		t.Errorf("the records are %q", got)
	}
	// A page calls it without keys to wait for the index, which must not be counted.
	stateOfKeys(t, n, bridge.TopicPartition{Topic: "mine"})
	if served, _ := n.StatesServed(); served != 1 {
		t.Errorf("%d states were counted, want 1", served)
	}
}

func stateOfKeys(t *testing.T, n *Node, tp bridge.TopicPartition, names ...string) (read []string) {
	t.Helper()
	s, err := n.StateOfKeys(t.Context(), tp, bytes.Fields([]byte(strings.Join(names, " "))))
	if err == nil {
		err = s.Read(t.Context(), nil, func(batch bridge.Replayed) error {
			for _, r := range batch.Records {
				read = append(read, fmt.Sprintf("%s=%s", r.Key, r.Value))
			}
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return read
}

// A key that changes while a page in order of change waits for its scan permit must still be on that page.
func TestPageByChangeHasAKeyThatHasJustChanged(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil)
		new(app).mine("anna").sync(n)
		end := serviceOf(n).HoldScans()
		go func() {
			time.Sleep(time.Second)
			s.order(0, "1", "ben")
			end()
		}()
		list, err := n.StateKeys(Context(t), bridge.KeyQuery{Topic: "orders", Partitions: []int32{0}, Prefix: true, Order: bridge.ByChange, Most: 9})
		if err != nil || len(list.Keys) != 2 || string(list.Keys[0].Key) != "1" {
			t.Errorf("%+v, %v", list, err)
		}
	})
}

// Malformed queries must return an error instead of causing a panic.
func TestStateKeysWithOddQueries(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil)
		new(app).mine("anna").sync(n)
		for _, q := range []bridge.KeyQuery{{}, {Partitions: []int32{-1, 0}}, {Partitions: []int32{0}, Before: []bridge.Offset{}}} {
			q.Topic, q.Prefix, q.Order = "orders", true, bridge.ByChange
			if _, err := n.StateKeys(Context(t), q); err == nil {
				t.Errorf("%+v is accepted", q)
			}
		}
		list, err := n.StateKeys(Context(t), bridge.KeyQuery{Topic: "orders", Partitions: []int32{0}, Prefix: true, Order: bridge.ByChange})
		if err != nil || len(list.Keys) != 1 || !list.Parts[0].More {
			t.Errorf("without Most: %+v, %v", list, err)
		}
	})
}

// The keys beyond a query's range are neither listed nor counted.
func TestStateWithinARange(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil)
		new(app).mine("anna").sync(n)
		state, err := n.State(Context(t), bridge.StateQuery{TP: Orders0, Prefix: true, Within: bridge.KeyRange{High: []byte("1\x00")}, Most: 1})
		if err != nil || state.Len() != 1 {
			t.Errorf("%+v, %v", state, err)
		}
	})
}
