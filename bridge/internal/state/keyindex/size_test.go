package keyindex

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func uuid(kind, i int) []byte {
	r := rand.New(rand.NewPCG(uint64(kind), uint64(i)))
	return fmt.Appendf(nil, "%08x-%04x-4%03x-%04x-%012x", r.Uint32(), r.IntN(1<<16), r.IntN(1<<12), r.IntN(1<<16), r.Uint64()>>16)
}

// An order with UUID keys takes memory in both the topic's index and a mapping's. The manual quotes the sizes that this
// test limits.
func TestBytesOfAnOrder(t *testing.T) {
	const orders, partitions = 24_000, 12
	for _, c := range []struct {
		ordersEach int // ordersEach is the number of orders of each customer.
		most       int64
	}{{50, 125}, {5, 130}, {1, 145}} {
		own, mapped := New(false), New(true)
		for i := range orders {
			key := uuid(0, i)
			r := port.Record{Offset: port.Offset(200_000 + i/partitions), Timestamp: 1_800_000_000_000, Value: []byte("{}")}
			own.Add(int32(i%partitions), key, &r)
			r.Offset *= 128 // A mapping has many offsets for each offset in Kafka.
			mapped.AddMapped(int32(i%partitions), key, &r, [][]byte{fmt.Appendf(nil, "%s/%s", uuid(1, i%(orders/c.ordersEach)), key)}, 0)
		}
		bytes := (own.Bytes() + mapped.Bytes()) / orders
		t.Logf("with %d orders a customer, one takes %d bytes, %d of them for the mapping", c.ordersEach, bytes, mapped.Bytes()/orders)
		if bytes > c.most {
			t.Errorf("want at most %d", c.most)
		}

		loaded, err := Decode(true, mapped.Snapshot().Encode, anySize)
		if err != nil {
			t.Fatal(err)
		}
		if loaded.Bytes() > mapped.Bytes() { // Otherwise an index that fitted before a restart might not fit after it.
			t.Errorf("the index had %d bytes, and has %d when it is loaded", mapped.Bytes(), loaded.Bytes())
		}
	}
}

func anySize(int64) error { return nil }

// BenchmarkDecode loads a mapping's index of 100,000 orders, as a node does when it starts.
func BenchmarkDecode(b *testing.B) {
	mapped := New(true)
	for i := range 100_000 {
		key := uuid(0, i)
		r := port.Record{Offset: port.Offset(128 * i), Timestamp: 1_800_000_000_000, Value: []byte("{}")}
		mapped.AddMapped(0, key, &r, [][]byte{fmt.Appendf(nil, "%s/%s", uuid(1, i%2000), key)}, 0)
	}
	var chunks [][]byte
	_ = mapped.Snapshot().Encode(func(chunk []byte) error {
		chunks = append(chunks, slices.Clone(chunk))
		return nil
	})
	read := func(emit func([]byte) error) (err error) {
		for _, chunk := range chunks {
			err = errors.Join(err, emit(chunk))
		}
		return err
	}
	for b.Loop() {
		if _, err := Decode(true, read, anySize); err != nil {
			b.Fatal(err)
		}
	}
}
