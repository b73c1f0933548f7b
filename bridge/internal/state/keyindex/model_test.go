package keyindex

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	partitions = 3
	scale      = 4 // A mapping has four offsets for each record: two for subjects and two for deletions.
)

// A testRecord is a record in Kafka, with the customers from which the mapping derives its subjects.
type testRecord struct {
	port.Record
	customers []string
}

func (w *testRecord) subjects() (subjects [][]byte) {
	for _, c := range w.customers {
		subjects = append(subjects, []byte(c+"/"+string(w.Key)))
	}
	return subjects
}

type topic struct {
	mapped bool
	logs   [partitions][]testRecord
}

func newTopic(r *rand.Rand) *topic {
	tp := &topic{mapped: r.IntN(2) == 0}
	used, skew := 1+r.IntN(partitions), r.IntN(3)*r.IntN(10)
	for i := range 30 {
		p := r.IntN(used)
		w := testRecord{Record: port.Record{Key: []byte{byte('a' + r.IntN(4))}, Timestamp: int64(i/2 - r.IntN(skew+1)), Offset: tp.offset(len(tp.logs[p]))}}
		if r.IntN(4) > 0 {
			w.Value = fmt.Appendf(nil, "v%d", i)
		}
		if w.Value != nil || r.IntN(3) == 0 { // Even a deletion may have subjects, if a header names the customer.
			for _, c := range r.Perm(3)[:r.IntN(3)] {
				w.customers = append(w.customers, fmt.Sprint(c))
			}
		}
		tp.logs[p] = append(tp.logs[p], w)
	}
	return tp
}

// offset returns the offset of a partition's i-th record.
func (tp *topic) offset(i int) port.Offset {
	if tp.mapped {
		return port.Offset(i*scale + scale - 1)
	}
	return port.Offset(i)
}

// expectedState is the reference implementation. It returns what clients must have once read[p] records of each
// partition p have been read.
func (tp *topic) expectedState(read [partitions]int) map[string]string {
	winners := map[string]testRecord{}
	for p, log := range tp.logs {
		newest := map[string]testRecord{}
		for _, w := range log[:read[p]] {
			newest[string(w.Key)] = w
		}
		for key, w := range newest {
			old, had := winners[key]
			if !had || w.Timestamp > old.Timestamp || w.Timestamp == old.Timestamp && (w.Value == nil || old.Value != nil) {
				winners[key] = w
			}
		}
	}
	state := map[string]string{}
	for key, w := range winners {
		if w.Value != nil && !tp.mapped {
			state[key] = string(w.Value)
		}
		for _, subject := range w.subjects() {
			if w.Value != nil && tp.mapped {
				state[string(subject)] = string(w.Value)
			}
		}
	}
	return state
}

// A node indexes a topic, and reads its partitions in an order of its own.
type node struct {
	*topic
	x             *Index
	read          [partitions]int
	cache         [partitions][]port.Record
	invalidations int
}

func (n *node) step(p int) {
	if n.read[p] == len(n.logs[p]) {
		return
	}
	w := n.logs[p][n.read[p]]
	n.read[p]++
	if !n.mapped {
		if n.cache[p] = append(n.cache[p], w.Record); n.x.Add(int32(p), w.Key, &w.Record) {
			n.invalidations++
		}
		return
	}
	moved := n.x.AddMapped(int32(p), w.Key, &w.Record, w.subjects(), 0)
	n.cache[p], n.invalidations = append(n.cache[p], moved.Deletions...), n.invalidations+len(moved.Invalidated)
	for i, subject := range w.subjects() {
		n.cache[p] = append(n.cache[p], port.Record{Key: subject, Value: w.Value, Offset: w.Offset - port.Offset(len(w.customers)-1-i)})
	}
}

// A client keeps the keys with a prefix. For each key it keeps the last record that it received.
type client struct {
	prefix string
	state  map[string]string
	next   [partitions]port.Offset
}

func (c *client) take(key, value []byte) {
	if delete(c.state, string(key)); value != nil {
		c.state[string(key)] = string(value)
	}
}

// list sends a client the changes since its last position if resumed is true, and else the whole state.
func (n *node) list(t *testing.T, c *client, resumed bool) error {
	m := n.x.ViewPrefix([]byte(c.prefix))
	got := &client{state: map[string]string{}}
	if resumed {
		got.state = maps.Clone(c.state)
	}
	for p := range int32(partitions) {
		q := Query{Partition: p, TombstonesFrom: m.Progress(p).Next, Limit: 100}
		if resumed {
			q.From, q.TombstonesFrom, q.Resumed = c.next[p], c.next[p], true
		}
		offsets := map[port.Offset]bool{}
		_, err := m.List(q, func(key []byte, r Row) {
			if offsets[r.Offset] {
				t.Fatalf("two rows of partition %d have offset %d", p, r.Offset)
			}
			offsets[r.Offset] = true
			if r.Deleted {
				got.take(key, nil)
			} else if n.mapped {
				got.take(key, n.logs[p][r.Offset/scale].Value)
			} else {
				got.take(key, n.logs[p][r.Offset].Value)
			}
		})
		if err != nil {
			return err
		}
		got.next[p] = m.Progress(p).Next
	}
	c.state, c.next = got.state, got.next
	return nil
}

// deliver gives a client the next cached record of a partition.
func (n *node) deliver(c *client, p int) bool {
	i := slices.IndexFunc(n.cache[p], func(r port.Record) bool { return r.Offset >= c.next[p] })
	if i < 0 {
		return false
	}
	r := n.cache[p][i]
	rank := n.x.Rank(int32(p), r.Key, r.Value == nil)
	if c.next[p] = r.Offset + 1; string(r.Key[:len(c.prefix)]) == c.prefix && rank != port.RankLoses {
		c.take(r.Key, r.Value)
	}
	return true
}

func (n *node) check(t *testing.T, c *client, when string) {
	t.Helper()
	want := n.expectedState(n.read)
	maps.DeleteFunc(want, func(key, _ string) bool { return key[:len(c.prefix)] != c.prefix })
	if !maps.Equal(c.state, want) {
		for p, log := range n.logs {
			for _, w := range log[:n.read[p]] {
				t.Logf("%s: partition %d, offset %d, time %d: %q %v", w.Key, p, w.Offset, w.Timestamp, w.Value, w.customers)
			}
		}
		t.Fatalf("%s a client of %q at %v holds %v, want %v", when, c.prefix, c.next, c.state, want)
	}
}

// Two nodes read a topic's partitions in different orders. A client follows one node at any speed, and resumes on the
// other. It must end up with the expected state, unless a node has reported an invalidation, after which it resyncs.
func TestIndexAgainstModel(t *testing.T) {
	resumes, resyncs := 0, 0
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 37))
		tp := newTopic(r)
		here, other := &node{topic: tp, x: New(tp.mapped)}, &node{topic: tp, x: New(tp.mapped)}
		c := &client{state: map[string]string{}}
		if tp.mapped {
			c.prefix = []string{"", "0/"}[r.IntN(2)]
		}
		when := func(what string) string { return fmt.Sprintf("seed %d: %s", seed, what) }
		resync := func() {
			if err := here.list(t, c, false); err != nil {
				t.Fatal(when("a new client:"), err)
			}
			here.invalidations = 0
			// A real node forces resuming clients to resync until the other nodes have read as far as it has.
			if !slices.ContainsFunc([]int{0, 1, 2}, func(p int) bool { return here.read[p] < other.read[p] }) {
				other.invalidations = 0
			}
			here.check(t, c, when("at first"))
		}
		for range 120 {
			switch p := r.IntN(partitions); r.IntN(12) {
			case 0, 1, 2, 3:
				if here.step(p); here.invalidations > 0 {
					resync()
				}
			case 4, 5:
				other.step(p)
			case 6, 7:
				here.deliver(c, p)
			case 8:
				for _, p := range r.Perm(partitions) {
					for here.deliver(c, p) {
					}
				}
				here.check(t, c, when("after all records"))
			case 9:
				here, other = other, here
				for _, p := range r.Perm(partitions) { // The new node first catches up, as Query.Resumed requires.
					for here.read[p] < other.read[p] {
						here.step(p)
					}
				}
				err := here.list(t, c, true)
				if here.invalidations > 0 || errors.Is(err, port.ErrStateForgotten) {
					resyncs++
					resync()
				}
				resumes++
				here.check(t, c, when("after a resume"))
			case 10:
				if r.IntN(4) == 0 {
					here.x = roundTrip(t, here.x)
				}
			}
		}
	}
	if resyncs > resumes/3 {
		t.Errorf("%d of %d resumes needed the whole state", resyncs, resumes)
	}
}

// roundTrip encodes and decodes an index.
func roundTrip(t *testing.T, x *Index) *Index {
	t.Helper()
	y, err := Decode(x.mapped, x.Snapshot().Encode, anySize)
	if err != nil || y.Counts() != x.Counts() {
		t.Fatalf("%v after %+v", cmp.Or(err, errors.New(fmt.Sprint(y.Counts()))), x.Counts())
	}
	return y
}
