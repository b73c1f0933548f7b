package tidewire_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/internal/wait"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// waitTime limits every wait. It is long because the machine may stall.
const waitTime = time.Minute

// start starts a cluster, and a client that tries its nodes in order with short waits.
func start(t *testing.T, cluster *tidewiretest.Cluster, nodes int, change func(*tidewire.Config)) *tidewire.Client {
	t.Helper()
	if err := cluster.Start(nodes); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	cfg := tidewire.Config{Nodes: cluster.Addrs(), InOrder: true, BackoffBase: time.Millisecond, BackoffMax: 20 * time.Millisecond}
	if change != nil {
		change(&cfg)
	}
	client, err := tidewire.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func deadline(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	t.Cleanup(cancel)
	return ctx
}

func subscribe(t *testing.T, c *tidewire.Client, subject string, opts tidewire.SubOptions) *tidewire.Subscription {
	t.Helper()
	sub, err := c.Subscribe(deadline(t), subject, opts)
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

// next returns the next item, which must have the type T.
func next[T tidewire.Item](t *testing.T, sub *tidewire.Subscription) T {
	t.Helper()
	item, err := sub.Next(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	typed, ok := item.(T)
	if !ok {
		t.Fatalf("next item is %T %+v, want %T", item, item, typed)
	}
	return typed
}

// nothing checks that no item is waiting after everything that was sent before has been answered.
func nothing(t *testing.T, sub *tidewire.Subscription) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Millisecond)
	defer cancel()
	if item, err := sub.Next(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %T %+v, %v; want nothing", item, item, err)
	}
}

// eventually waits for a condition.
var eventually = wait.Within(waitTime)

// states collects the states that OnState gets.
type states struct {
	mu  sync.Mutex
	all []tidewire.State
}

func (s *states) add(st tidewire.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, st)
}

func (s *states) find(f func(tidewire.State) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.all {
		if f(st) {
			return true
		}
	}
	return false
}
