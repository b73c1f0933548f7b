package keyindex

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// A randomIndex is an index with helpers that write random records to it.
type randomIndex struct {
	*Index
	rng      *rand.Rand
	next     []port.Offset // next has the last offset that was used in each partition.
	searches int
}

func newRandomIndex(seed uint64, mapped bool, partitions, keys int) *randomIndex {
	c := &randomIndex{Index: New(mapped), rng: rand.New(rand.NewPCG(seed, 56)), next: make([]port.Offset, partitions)}
	for key := range keys {
		c.put(key, key%partitions, []byte("v"))
	}
	return c
}

// put writes a record with a random timestamp, so that an older record sometimes wins a conflict against a newer one.
func (c *randomIndex) put(key, partition int, value []byte) {
	c.next[partition] += 8
	r := &port.Record{Offset: c.next[partition], Timestamp: c.rng.Int64N(1000), Value: value}
	sourceKey := fmt.Appendf(nil, "%d/%d", key%2, key)
	if c.mapped {
		c.AddMapped(int32(partition), sourceKey, r, [][]byte{fmt.Appendf(nil, "%d/%s", c.rng.IntN(2), sourceKey)}, 0)
	} else {
		c.Add(int32(partition), sourceKey, r)
	}
}

// write makes n random updates or deletions among the keys numbered below keys. Some go to another partition than the
// key's usual one.
func (c *randomIndex) write(n, keys int) {
	for range n {
		key := c.rng.IntN(keys)
		partition := (key + c.rng.IntN(5)/4) % len(c.next)
		c.put(key, partition, [][]byte{nil, {'a'}, {'b'}, {'c'}}[c.rng.IntN(4)])
	}
}

func (c *randomIndex) firstPage(prefix string, limit int) ChangeQuery {
	return ChangeQuery{Prefix: []byte(prefix), Before: slices.Repeat([]port.Offset{math.MaxInt64}, len(c.next)), Limit: limit}
}

// query answers q from the change lists or by a search. It calls between after each step of a search.
func (c *randomIndex) query(q ChangeQuery, between func()) []Changes {
	if found := c.Newest(q); found != nil {
		return found
	}
	c.searches++
	s := c.Search(q)
	for !s.Step(1500) {
		between()
	}
	return s.End()
}

// all is the reference implementation: it collects and sorts all keys that a query selects.
func (c *randomIndex) all(q ChangeQuery) [][]Change {
	all := make([][]Change, len(q.Before))
	c.Walk(nil, false, func(key []byte, r *Row) bool {
		if r != nil && bytes.HasPrefix(key, q.Prefix) && r.Offset < q.Before[r.Partition] {
			all[r.Partition] = append(all[r.Partition], Change{Key: string(key), Offset: r.Offset})
		}
		return true
	})
	for _, some := range all {
		slices.SortFunc(some, func(a, b Change) int { return byOffset(b, a) })
	}
	return all
}

func TestNewestAgainstAllKeys(t *testing.T) {
	const keys = 10_000
	for seed := range uint64(6) {
		c := newRandomIndex(seed, seed%2 == 1, 1+int(seed%3), keys)
		var q ChangeQuery
		for step := range 60 {
			if step%4 == 0 {
				q = c.firstPage([]string{"", "", "0/", "1/", "1/1", "2"}[c.rng.IntN(6)], 1+c.rng.IntN(1500))
			}
			c.write(c.rng.IntN(1500), []int{20, keys}[c.rng.IntN(2)])
			found := c.query(q, func() { c.write(c.rng.IntN(50), keys) })
			for p, want := range c.all(q) {
				got := found[p].Newest
				if len(got) > min(q.Limit, len(want)) || !slices.Equal(got, want[:len(got)]) {
					t.Fatalf("seed %d, step %d: the %d keys of partition %d are not the newest", seed, step, len(got), p)
				}
				if len(got) < len(want) && (!found[p].More || len(got) < min(q.Limit, 500)) {
					t.Fatalf("seed %d, step %d: %d keys of %d, more: %v", seed, step, len(got), len(want), found[p].More)
				}
				if len(got) > 0 {
					q.Before[p] = got[len(got)-1].Offset
				}
			}
			var listed int64
			for _, l := range c.changeLists {
				listed += l.bytes()
			}
			if counted := c.Bytes() - c.keys.Bytes() - c.sourceKeys.Bytes(); counted != listed || listed > baseListBytes+c.keys.Bytes()/treeBytesPerListByte {
				t.Fatalf("seed %d, step %d: the lists have %d bytes, and %d are counted", seed, step, listed, counted)
			}
		}
	}
}

func TestPagesByChangeRarelySearch(t *testing.T) {
	const keys = 20_000
	c := newRandomIndex(1, false, 2, keys)
	searches := func(what string, want int) {
		t.Helper()
		if c.searches != want {
			t.Fatalf("%s: %d searches, want %d", what, c.searches, want)
		}
		c.searches = 0
	}
	c.query(c.firstPage("1/11", 20), func() {})
	searches("a short prefix", 1)
	if len(c.changeLists) > 0 {
		t.Error("a short search has left a list")
	}
	for _, changed := range []int{keys, 10, keys} {
		c.query(c.firstPage("", 20), func() {})
		c.write(keys, changed)
	}
	c.query(c.firstPage("1/", 20), func() {})
	searches("first pages while keys change", 1)

	q := c.firstPage("", 20)
	for more := true; more; {
		more = false
		for p, found := range c.query(q, func() {}) {
			more = more || found.More
			if n := len(found.Newest); n > 0 {
				q.Before[p] = found.Newest[n-1].Offset
			}
		}
	}
	if c.searches > keys/minChangeListEntries+1 {
		t.Errorf("all pages have needed %d searches", c.searches)
	}
	c.write(4*keys, keys)
	if len(c.changeLists) > 0 || c.listBytes != 0 {
		t.Errorf("%d lists of %d bytes are kept up, though nobody reads them", len(c.changeLists), c.listBytes)
	}
}
