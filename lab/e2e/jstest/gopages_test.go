package jstest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func goClient(t *testing.T, cfg tidewire.Config) *tidewire.Client {
	t.Helper()
	cfg.OnWarning = nodetest.WantNoAdvice(t)
	c, err := tidewire.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// The Go client loads a filtered state page by page, in each order, while keys leave it.
func TestGoPages(t *testing.T) {
	kafka := kafkatest.Fake(t)
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	c := goClient(t, tidewire.Config{Nodes: startNodes(t, kafka.Brokers(), "orders", "orders")[:1]})
	for _, order := range []tidewire.Order{tidewire.OrderKey, tidewire.OrderKeyDescending, tidewire.OrderChangedDescending} {
		t.Run(string(order), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), waitTime)
			defer cancel()
			prefix, isOpen := "/orders/"+string(order)+"/a+b %25/", map[string]bool{}
			put := func(key int, open bool) {
				subject := fmt.Sprintf("%s%02d", prefix, key)
				isOpen[subject] = open
				m := tidewire.Message{Value: tidewire.JSON(map[string]bool{"open": open}), Ack: tidewire.AckReplicated}
				if _, err := c.Publish(ctx, subject, m); err != nil {
					t.Fatal(err)
				}
			}
			for key := range 40 {
				put(key, key%4 != 0)
			}
			s, err := c.Subscribe(ctx, prefix+"*", tidewire.SubOptions{State: true, Filter: "open=true", Limit: 5, Order: order})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if n := len(s.Records()); n > 20 || !s.HasMore() {
				t.Fatalf("it starts with %d records; more: %v", n, s.HasMore())
			}
			for page := 1; s.HasMore(); page++ {
				put(page*13%40, false)
				if err := s.More(ctx); err != nil {
					t.Fatal(err)
				}
			}
			// The subscription covers the last page too.
			put(1, false)
			put(38, false)
			maps.DeleteFunc(isOpen, func(_ string, open bool) bool { return !open })
			want := slices.Sorted(maps.Keys(isOpen))
			if order != tidewire.OrderKey {
				slices.Reverse(want)
			}
			for !slices.EqualFunc(s.Records(), want, func(r *tidewire.Record, subject string) bool { return r.Subject == subject }) {
				if _, err := s.Next(ctx); err != nil {
					t.Fatalf("its %d records are not %q: %v", len(s.Records()), want, err)
				}
			}
		})
	}
}
