package keyindex

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// write adds the next record of a partition. In a mapping's index its subject is value/key. An empty value makes it a
// deletion.
func write(x *Index, partition int32, key, value string, time int64, headers ...port.Header) {
	r := &port.Record{Offset: x.Progress(partition).Next + 1, Key: []byte(key), Timestamp: time, Headers: headers}
	var subjects [][]byte
	if value != "" {
		r.Value, subjects = []byte(value), [][]byte{[]byte(value + "/" + key)}
	}
	if x.mapped {
		x.AddMapped(partition, r.Key, r, subjects, 0)
	} else {
		x.Add(partition, r.Key, r)
	}
}

// visibleKeys returns the keys that a new reader gets, without the prefix that a mapping adds.
func visibleKeys(t *testing.T, x *Index) string {
	t.Helper()
	var keys []string
	for p := range int32(len(x.progress)) {
		if _, err := x.ViewPrefix(nil).List(Query{Partition: p, TombstonesFrom: math.MaxInt64, Limit: 100}, func(key []byte, _ Row) {
			keys = append(keys, string(key[bytes.IndexByte(key, '/')+1:]))
		}); err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(keys)
	if len(keys) != x.Counts().Keys {
		t.Errorf("%+v, but the keys are %v", x.Counts(), keys)
	}
	return strings.Join(keys, " ")
}

func forTopicAndMapping(t *testing.T, test func(t *testing.T, x *Index)) {
	t.Run("topic", func(t *testing.T) { test(t, New(false)) })
	t.Run("mapping", func(t *testing.T) { test(t, New(true)) })
}

func evictTombstones(x *Index, until int64) {
	for key := range x.Snapshot().Tombstones(TombstonesUntil(until)) {
		x.EvictTombstone(key, TombstonesUntil(until))
	}
}

// A tombstone cannot be evicted while another partition has a value for its key.
func TestEvictTombstone(t *testing.T) {
	forTopicAndMapping(t, func(t *testing.T, x *Index) {
		write(x, 0, "old", "anna", 1)
		write(x, 0, "old", "", 2)
		write(x, 0, "beaten", "anna", 1)
		write(x, 1, "beaten", "", 2)
		write(x, 1, "new", "anna", 8)
		write(x, 1, "new", "", 9)
		evictTombstones(x, 5)
		if got := visibleKeys(t, x); got != "" || x.Progress(0).EvictedBefore == 0 || x.Progress(1).EvictedBefore != 0 || x.Counts().Tombstones == 0 {
			t.Errorf("keys %q, %+v, %+v", got, x.progress, x.Counts())
		}
		evictTombstones(x, 10)
		write(x, 0, "beaten", "ben", 1)
		if got := visibleKeys(t, x); got != "" || x.Counts().Conflicts != 1 {
			t.Errorf("keys %q, %+v", got, x.Counts())
		}
	})
}

// A key disappears if retention deletes its winning record. Nothing changes for readers if it deletes a losing one.
func TestExpire(t *testing.T) {
	forTopicAndMapping(t, func(t *testing.T, x *Index) {
		write(x, 0, "alone", "anna", 1)
		write(x, 0, "loser", "anna", 5)
		write(x, 1, "loser", "anna", 5)
		write(x, 1, "winner", "ben", 1)
		write(x, 0, "winner", "anna", 2)
		start := x.Progress(0).Next
		write(x, 0, "stays", "anna", 3)
		isDeleted := DeletedInKafka(func(p int32, at port.Offset) bool { return p == 0 && at < start })
		var removed [][]byte
		for sourceKey := range x.Snapshot().Expired(isDeleted) {
			removed = append(removed, x.Expire(sourceKey, isDeleted)...)
		}
		if got := visibleKeys(t, x); got != "loser stays" || len(removed) != 2 || x.Counts().Conflicts != 1 {
			t.Errorf("keys %q, ended %q, %+v", got, removed, x.Counts())
		}
	})
}

// Anna's order is deleted by a tombstone in another partition, and Kafka later removes that tombstone. A node that
// reads the topic from scratch shows the order again, and its client resumes on a node that knows of the deletion. That
// node must send a deletion for the subject when the key changes again.
func TestResurrectedRecordIsDeletedAgain(t *testing.T) {
	for partition := range int32(3) { // The next record goes to the order's partition, the tombstone's, or a third one.
		for _, customer := range []string{"ben", ""} {
			tp := &topic{mapped: true}
			add := func(p int32, time int64, customer string) {
				w := testRecord{Record: port.Record{Key: []byte("1"), Timestamp: time, Offset: port.Offset(len(tp.logs[p])+1)*scale - 1}}
				if customer != "" {
					w.Value, w.customers = []byte(customer), []string{customer}
				}
				tp.logs[p] = append(tp.logs[p], w)
			}
			add(0, 1, "anna")
			add(1, 2, "")
			add(partition, 3, customer)
			knows, anew := &node{topic: tp, x: New(true)}, &node{topic: tp, x: New(true)}
			knows.step(0)
			knows.step(1)
			anew.step(0)
			anew.x.Advance(1, scale)

			c := &client{}
			if err := errors.Join(anew.list(t, c, false), knows.list(t, c, true)); err != nil || c.state["anna/1"] == "" {
				t.Fatalf("the client holds %v: %v", c.state, err)
			}
			away := &client{state: maps.Clone(c.state), next: c.next}
			knows.step(int(partition))
			for knows.deliver(c, int(partition)) {
			}
			when := fmt.Sprintf("after %q in partition %d", customer, partition)
			knows.check(t, c, when)
			if err := knows.list(t, away, true); !errors.Is(err, port.ErrStateForgotten) {
				knows.check(t, away, when+" and a resume")
			}
		}
	}
}

// Readers may have a value that a deletion has beaten, as in the test above. They must be notified when retention
// deletes that value.
func TestExpireOfAResurrectedRecord(t *testing.T) {
	forTopicAndMapping(t, func(t *testing.T, x *Index) {
		write(x, 0, "1", "anna", 1)
		write(x, 1, "1", "", 2)
		removed := x.Expire([]byte("1"), func(p int32, _ port.Offset) bool { return p == 0 })
		if want := map[bool]string{false: "1", true: "anna/1"}[x.mapped]; len(removed) != 1 || string(removed[0]) != want {
			t.Errorf("ended %q, want %s", removed, want)
		}
	})
}

func TestMedianTombstoneTime(t *testing.T) {
	x := New(false)
	for i := range 30_000 {
		write(x, 0, fmt.Sprint(i), "", int64(i))
	}
	evictTombstones(x, x.Snapshot().MedianTombstoneTime())
	if n := x.Counts().Tombstones; n < 14_000 || n > 16_000 {
		t.Errorf("%d tombstones are left", n)
	}
}

// Tombstones count against the size limit of a list. Otherwise a resume could need unlimited memory.
func TestListIsLimited(t *testing.T) {
	x := New(false)
	for i := range 11 {
		write(x, 0, fmt.Sprint("gone/", i), "", 1)
		write(x, 0, fmt.Sprint("there/", i), "v", 1)
	}
	write(x, 0, "long/"+strings.Repeat("x", 10*longKeyBytes), "v", 1)
	for prefix, want := range map[string]error{"gone/": port.ErrStateForgotten, "there/": port.ErrTooManyKeys, "long/": port.ErrTooManyKeys, "there/1": nil} {
		if _, err := x.ViewPrefix([]byte(prefix)).List(Query{Limit: 10}, nil); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", prefix, err, want)
		}
	}
}

func TestBytesOfAUser(t *testing.T) {
	forTopicAndMapping(t, func(t *testing.T, x *Index) {
		for i := range 1000 {
			write(x, 0, fmt.Sprint(i), "backend", 1)
			write(x, 0, fmt.Sprint(i, strings.Repeat("x", 500)), "eve", 1, port.Header{Key: port.HeaderUser, Value: []byte("eve")})
		}
		if x = roundTrip(t, x); x.BytesOf("eve") < x.Bytes()*9/10 || x.BytesOf("anna") != 0 {
			t.Errorf("of %d bytes eve has %d, anna %d", x.Bytes(), x.BytesOf("eve"), x.BytesOf("anna"))
		}
	})
}

// A user is charged for the keys that the index has now, not for those that were evicted.
func TestBytesOfAUserAfterChurn(t *testing.T) {
	of := func(user string) port.Header { return port.Header{Key: port.HeaderUser, Value: []byte(user)} }
	forTopicAndMapping(t, func(t *testing.T, x *Index) {
		for i := range 20_000 {
			write(x, 0, fmt.Sprint("cart", i), "anna", 1, of("anna"))
			write(x, 0, fmt.Sprint("cart", i), "", 2)
		}
		if x.BytesOf("anna") < x.Bytes()*9/10 {
			t.Errorf("of %d bytes of tombstones anna has %d", x.Bytes(), x.BytesOf("anna"))
		}
		evictTombstones(x, 2)
		for i := range 100 {
			write(x, 0, fmt.Sprint(i), "backend", 3)
			write(x, 0, fmt.Sprint(i, strings.Repeat("x", 500)), "eve", 3, of("eve"))
			// Anna changes a key that she did not add, so she is not charged.
			write(x, 1, fmt.Sprint(i), "backend", 4, of("anna"))
		}
		for _, x := range []*Index{x, roundTrip(t, x)} {
			if x.BytesOf("eve") < x.Bytes()*8/10 || x.BytesOf("anna") != 0 {
				t.Errorf("of %d bytes eve has %d, anna %d", x.Bytes(), x.BytesOf("eve"), x.BytesOf("anna"))
			}
		}
	})
}

// The backend's keys share a long prefix and so compress well. That must not lower the estimate for a user whose keys
// do not.
func TestBytesOfAUserBesideKeysThatCompress(t *testing.T) {
	x := New(false)
	for i := range 10_000 {
		write(x, 0, fmt.Sprint(strings.Repeat("x", 200), i), "backend", 1)
	}
	before := x.Bytes()
	for i := range 200 {
		write(x, 0, fmt.Sprint(i, strings.Repeat("y", 500)), "eve", 1, port.Header{Key: port.HeaderUser, Value: []byte("eve")})
	}
	if added := x.Bytes() - before; x.BytesOf("eve") < added*8/10 {
		t.Errorf("eve has added %d bytes, and has %d", added, x.BytesOf("eve"))
	}
}

// Any index that Decode accepts must be usable without a panic.
func FuzzDecode(f *testing.F) {
	x := New(true)
	write(x, 0, "1", "anna", 5)
	write(x, 1, "1", "ben", math.MaxInt64)
	write(x, 1, "1", "anna", math.MinInt64)
	var chunks [][]byte
	_ = x.Snapshot().Encode(func(chunk []byte) error { chunks = append(chunks, slices.Clone(chunk)); return nil })
	f.Add(chunks[0], chunks[1], chunks[2])
	f.Fuzz(func(t *testing.T, a, b, c []byte) {
		x, err := Decode(true, func(emit func([]byte) error) error { return errors.Join(emit(a), emit(b), emit(c)) }, anySize)
		if err != nil {
			return
		}
		write(x, 1, "1", "carl", 7)
		x.Expire([]byte("1"), func(int32, port.Offset) bool { return true })
		evictTombstones(x, x.Snapshot().MedianTombstoneTime())
		x.Snapshot().Offsets(true)
		roundTrip(t, x)
	})
}

func BenchmarkAdd(b *testing.B) {
	for _, mapped := range []bool{false, true} {
		b.Run(fmt.Sprint("mapped=", mapped), func(b *testing.B) {
			x, i := New(mapped), uint32(0)
			for b.Loop() {
				i++
				order := i * 2654435761 % 1_000_000
				write(x, int32(order%12), fmt.Sprint(order), fmt.Sprint(order%20_000), 1_800_000_000_000+int64(i))
			}
			b.ReportMetric(float64(x.Bytes())/float64(x.Counts().Keys), "B/key")
		})
	}
}
