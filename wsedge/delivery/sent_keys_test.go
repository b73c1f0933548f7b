package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A map shows 5 of 100 vehicles. The others move, appear and disappear out of view.
func TestFilteredListGetsNoNullsForOtherKeys(t *testing.T) {
	for _, options := range []string{``, `,"conflate_ms":300`, `,"limit":10`} {
		simnet.Bubble(t, func(t *testing.T) {
			e := newListEdge(t, cache.Config{}, nil)
			move := func(bus, to int) { e.Node.Put("orders", 0, fmt.Append(nil, bus), fmt.Appendf(nil, `{"x":%d}`, to)) }
			for bus := range 100 {
				move(bus, bus)
			}
			e.Node.Evict("orders", 0)
			p := dialPhone(t, e, fastLink)
			p.subscribe(`"/orders/*","state":true,"filter":"x<5"` + options)
			for round := range 3 {
				for bus := range 120 + 20*round {
					move(bus, bus)
				}
				e.Node.Put("orders", 0, fmt.Append(nil, 50+round), nil)
				time.Sleep(time.Second)
			}
			if got := len(p.all("msg")); got != 5+15 {
				t.Errorf("%q: %d messages for 5 rows and 15 changes", options, got)
			}

			// With conflation, the record before the last one of each key is skipped.
			move(200, 1)
			time.Sleep(10 * time.Millisecond)
			for _, bus := range []int{0, 0, 200, 200} {
				move(bus, 9)
			}
			time.Sleep(time.Second)
			var left []string
			for _, a := range p.all("msg") {
				if a.Null {
					left = append(left, a.Subject)
				}
			}
			if fmt.Sprint(left) != "[/orders/0 /orders/200]" {
				t.Errorf("%q: nulls came for %v", options, left)
			}
		})
	}
}
