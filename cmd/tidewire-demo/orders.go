package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The topic orders is compacted: Kafka keeps the newest record of each order as long as the order
// exists. So apps get all current orders, however old. Keys start with the customer: /orders/anna/*
// has only Anna's. An existing Kafka gets them only with -orders, because it may have its own
// topic of that name.
var ordersConfig = map[string]string{"cleanup.policy": "compact", "segment.bytes": "65536", "min.cleanable.dirty.ratio": "0.1"}

// order is the value of a record in topic orders.
type order struct {
	State  string  `json:"state"`
	Item   string  `json:"item"`
	Total  float64 `json:"total"`
	Placed string  `json:"placed"` // This time tells the orders of one key apart.
}

const (
	openOrders = 12
	cancelled  = "cancelled"
)

var (
	orderStates = []string{"new", "paid", "packed", "sent"}
	items       = []string{"book", "lamp", "chair", "kettle", "bicycle", "tent"}
)

// hasOrders reports whether the demo has the topic orders.
func (c *options) hasOrders() bool { return c.orders || len(c.brokers) == 0 }

// produceOrders changes one order in the topic "orders" every second, until ctx ends. With the embedded Kafka it also
// answers cancellations. An existing Kafka gets no topics for those.
func (k *kafka) produceOrders(ctx context.Context) {
	s := newShop(func(ctx context.Context, r *kgo.Record) error { return k.client.ProduceSync(ctx, r).FirstErr() })
	var serving sync.WaitGroup
	defer serving.Wait()
	if k.fake != nil {
		serving.Go(func() {
			if err := k.serveCancellations(ctx, s); err != nil && ctx.Err() == nil {
				fmt.Fprintln(os.Stderr, "tidewire-demo: orders can no longer be cancelled:", err)
			}
		})
	}
	for slot := range openOrders {
		_ = s.advance(ctx, slot) // After a failure, the slot's next turn tries again.
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			_ = s.advance(ctx, rand.IntN(openOrders))
		}
	}
}

// shop is the table behind the topic orders. Each change starts from the current row, so none undoes another.
type shop struct {
	produce func(context.Context, *kgo.Record) error // It waits for Kafka, and sets the record's offset.

	mu      sync.Mutex
	rows    map[string]orderRow
	numbers [openOrders]int // Each slot has the number of one open order, or 0 before its first.
}

// orderRow is the newest record of a key. A deleted order has no fields.
type orderRow struct {
	order
	fields map[string]json.RawMessage // These include the fields that other producers have added.
	offset int64
}

func newShop(produce func(context.Context, *kgo.Record) error) *shop {
	return &shop{produce: produce, rows: map[string]orderRow{}}
}

func orderKey(number int) string { return fmt.Sprintf("%s/%d", traders[number%len(traders)], number) }

// advance gives the order of a slot its next state. After its last state, "sent", an order is deleted and replaced by a
// new one. A cancelled order is replaced too, but its row stays.
func (s *shop) advance(ctx context.Context, slot int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := orderKey(s.numbers[slot])
	if row := s.rows[key]; s.numbers[slot] != 0 && row.fields != nil && row.State != cancelled {
		if row.isOpen() {
			return s.write(ctx, key, row.withState(orderStates[slices.Index(orderStates, row.State)+1]))
		}
		if err := s.write(ctx, key, nil); err != nil {
			return err
		}
	}
	// Order n is replaced by n+12 and that by n again, so that a restarted demo reuses the keys and leaves no old
	// orders behind.
	number := slot + 1
	for number == s.numbers[slot] || s.rows[orderKey(number)].State == cancelled {
		number += openOrders
	}
	s.numbers[slot] = number
	value, _ := json.Marshal(order{ // This cannot fail, because an order has only text and finite numbers.
		State: orderStates[0], Item: items[rand.IntN(len(items))], Total: float64(500+rand.IntN(20000)) / 100,
		Placed: time.Now().UTC().Format(time.RFC3339Nano),
	})
	return s.write(ctx, orderKey(number), value)
}

// write changes a row in Kafka and then in the table. A nil value deletes it. The caller holds mu.
func (s *shop) write(ctx context.Context, key string, value []byte) error {
	r := &kgo.Record{Topic: "orders", Key: []byte(key), Value: value}
	if err := s.produce(ctx, r); err != nil {
		return err
	}
	s.rows[key] = rowOf(r)
	return nil
}

// adopt takes a record of the topic into the table unless that has a newer one, because anybody may write orders.
func (s *shop) adopt(r *kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if row, exists := s.rows[string(r.Key)]; !exists || r.Offset > row.offset {
		s.rows[string(r.Key)] = rowOf(r)
	}
}

// rowOf treats a value that is no JSON object as a deleted order, and a field of another type as missing.
func rowOf(r *kgo.Record) orderRow {
	row := orderRow{offset: r.Offset}
	if json.Unmarshal(r.Value, &row.fields) == nil {
		_ = json.Unmarshal(r.Value, &row.order)
	}
	return row
}

// isOpen reports whether the order has not left the shop yet.
func (o order) isOpen() bool { return slices.Contains(orderStates[:len(orderStates)-1], o.State) }

// withState returns the row's value with another state.
func (r orderRow) withState(state string) []byte {
	fields := maps.Clone(r.fields)
	fields["state"] = fmt.Appendf(nil, "%q", state)
	value, _ := json.Marshal(fields) // This cannot fail, because the other fields were parsed from JSON.
	return value
}
