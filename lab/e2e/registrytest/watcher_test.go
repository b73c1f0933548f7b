package registrytest

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// A watcher is a client that keeps the records that it gets of some topics.
type watcher struct {
	client *tidewire.Client
	mu     sync.Mutex
	saw    map[string][]seen // by topic and partition
}

// seen is a record as a client gets it.
type seen struct {
	key, value string // a value that was not decoded begins with undecoded
}

const undecoded = "undecoded "

// watch subscribes to topics at the first of the nodes. If that node stops, the client moves to the
// next.
func watch(t *testing.T, nodes []string, topics ...string) *watcher {
	t.Helper()
	client, err := tidewire.New(tidewire.Config{Nodes: nodes, InOrder: true, BackoffBase: 20 * time.Millisecond, BackoffMax: 100 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	w := &watcher{client: client, saw: make(map[string][]seen)}
	var wg sync.WaitGroup
	t.Cleanup(func() {
		_ = client.Close()
		wg.Wait()
	})
	for _, topic := range topics {
		sub, err := client.Subscribe(t.Context(), "/"+topic+"/*", tidewire.SubOptions{Buffer: 1 << 16})
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			for item, err := range sub.All(t.Context()) {
				switch item := item.(type) {
				case *tidewire.Record:
					w.add(topic, item)
				case *tidewire.Gap:
					t.Errorf("%s: records are missing: %+v", topic, item)
				}
				if err != nil && t.Context().Err() == nil {
					t.Errorf("%s: %v", topic, err)
				}
			}
		})
	}
	return w
}

func (w *watcher) add(topic string, r *tidewire.Record) {
	s := seen{key: r.Subject[len(topic)+2:], value: string(r.Value())}
	switch {
	case r.Null:
		s.value = "null"
	case r.Bytes != nil:
		s.value = fmt.Sprintf("%s%x", undecoded, r.Bytes)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	from := fmt.Sprint(topic, "/", r.Position.Partition)
	w.saw[from] = append(w.saw[from], s)
}

func (w *watcher) of(topic string, partition int) []seen {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.saw[fmt.Sprint(topic, "/", partition)])
}
