package jstest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// holdings has the state that each client holds, by client and subject.
type holdings struct {
	mu  sync.Mutex
	all map[string]map[string]string
}

func (h *holdings) set(name string, state map[string]string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all[name] = state
}

func (h *holdings) is(name string, want map[string]string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[name] != nil && maps.Equal(h.all[name], want)
}

// Both clients lose their connections again and again, and each time continue at another node. In
// the end they hold the state that Kafka has: keys from before the nodes started, changed keys and
// new ones, but none that was deleted.
func TestStateAfterCuts(t *testing.T) {
	dir := install(t)
	const cuts = 20
	kafka := kafkatest.Fake(t)
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 3, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	write := func(n int) {
		r := &kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, "%c/%d", 'a'+rand.IntN(3), rand.IntN(20)), Value: fmt.Append(nil, n)}
		if rand.IntN(3) == 0 {
			r.Value = nil
		}
		producer.Produce(r)
	}
	for n := range 200 {
		write(n)
	}
	nodes := startNodes(t, kafka.Brokers(), "orders", "orders")
	subjects := []string{"/orders/*", "/orders/a/*", "/orders/b/7"}
	have := &holdings{all: map[string]map[string]string{}}

	sockets := &cuttable{}
	c, err := tidewire.New(tidewire.Config{
		Nodes: nodes, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: sockets.dial}},
		BackoffBase: 5 * time.Millisecond, BackoffMax: 100 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer c.Close()
	for _, subject := range subjects {
		sub, err := c.Subscribe(t.Context(), subject, tidewire.SubOptions{State: true})
		if err != nil {
			t.Fatal(err)
		}
		readers.Go(func() {
			state := map[string]string{}
			for item, err := range sub.All(t.Context()) {
				if err != nil {
					return // the test has ended
				}
				switch item := item.(type) {
				case *tidewire.Gap:
					t.Errorf("%s: gap %s", subject, item.Reason)
				case *tidewire.Record:
					if state[item.Subject] = string(item.Data); item.Null {
						delete(state, item.Subject)
					}
				}
				have.set("go "+subject, maps.Clone(state))
			}
		})
	}

	args, err := json.Marshal(map[string]any{"nodes": nodes, "subjects": subjects, "cuts": cuts})
	if err != nil {
		t.Fatal(err)
	}
	s := start(t, dir, "state.js", string(args))
	readers.Go(func() {
		lines := bufio.NewScanner(s.out)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			var said struct {
				Subject, Wrong string
				State          map[string]string
			}
			if err := json.Unmarshal(lines.Bytes(), &said); err != nil || said.Wrong != "" {
				t.Errorf("%s: %v", lines.Text(), err)
			}
			have.set("js "+said.Subject, said.State)
		}
	})
	defer s.stdin.Close()

	for n := range 100 * cuts {
		write(1000 + n)
		if n%100 == 99 {
			sockets.cut()
		}
		time.Sleep(time.Millisecond) // so that records come while connections are made
	}
	want := map[string]string{}
	for _, r := range kafkatest.ReadCommitted(t, kafka.Brokers(), "orders") {
		if want["/orders/"+string(r.Key)] = string(r.Value); r.Value == nil {
			delete(want, "/orders/"+string(r.Key))
		}
	}
	eventually := wait.Within(waitTime)
	for _, subject := range subjects {
		part := maps.Clone(want)
		prefix, pattern := strings.CutSuffix(subject, "*")
		maps.DeleteFunc(part, func(name, _ string) bool { return name != subject && !(pattern && strings.HasPrefix(name, prefix)) })
		for _, client := range []string{"go", "js"} {
			eventually(t, fmt.Sprintf("%s to hold the %d records of %s", client, len(part), subject), func() bool { return have.is(client+" "+subject, part) })
		}
	}
}
