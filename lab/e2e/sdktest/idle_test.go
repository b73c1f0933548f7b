package sdktest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// pingDelay is how late a ping may be, by the default of the SDKs.
const pingDelay = 10 * time.Second

// 1,000 connections and those of the SDKs stay open, with and without records, because pings come
// in time on all of them. TIDEWIRE_TEST_IDLE is how long the test watches them. Its default is a
// little longer than an SDK waits for a ping.
func TestIdleConnectionsStay(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	idle := 40 * time.Second
	if text := os.Getenv("TIDEWIRE_TEST_IDLE"); text != "" {
		var err error
		if idle, err = time.ParseDuration(text); err != nil {
			t.Fatal(err)
		}
	}
	kafka := fake(t)
	busy, quiet := kafkatest.Topic(t), kafkatest.Topic(t)
	kafka.CreateTopic(busy, 1, nil)
	kafka.CreateTopic(quiet, 1, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), busy+","+quiet,
		"TIDEWIRE_ISOLATION_GRACE=2m") // a machine that stands still is no reason to send clients elsewhere
	produce(t, kafka, busy, 100*time.Millisecond)
	channel := func(i int) string { return "/" + []string{busy, quiet}[i%2] + "/key-1" }

	var programs []*program
	for i, s := range usable {
		programs = append(programs, start(t, s, nil, openGate(t, nodetest.Addresses(nodes), i).url(), channel(i)))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	const connections = 1000
	failed := make(chan error, connections)
	for i := range connections {
		conn := connect(t, nodes[i%len(nodes)].Client, channel(i))
		wg.Go(func() {
			defer func() { _ = conn.CloseNow() }()
			if err := watchPings(ctx, conn); err != nil && ctx.Err() == nil {
				failed <- fmt.Errorf("connection %d: %w", i, err)
			}
		})
	}
	for _, p := range programs {
		eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) > 0 })
	}
	before := make([]int, len(programs))
	for i, p := range programs {
		before[i] = p.count(is("connecting"))
	}
	select {
	case err := <-failed:
		t.Error(err)
	case <-time.After(idle):
	}
	for i, p := range programs {
		if n := p.count(is("connecting")) - before[i]; n > 0 {
			t.Errorf("%s lost its connection %d times", p.name, n)
		}
	}
}

// connect subscribes to a channel as an SDK does, in one frame.
func connect(t *testing.T, addr, channel string) *websocket.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, "ws://"+addr+"/connection/websocket", nil)
	if err != nil {
		t.Fatal(err)
	}
	conn.SetReadLimit(1 << 20)
	if err := conn.Write(ctx, websocket.MessageText, fmt.Appendf(nil, "{\"id\":1,\"connect\":{}}\n{\"id\":2,\"subscribe\":{\"channel\":%q}}", channel)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// watchPings reads until a ping is later than an SDK allows.
func watchPings(ctx context.Context, conn *websocket.Conn) error {
	ping := 25 * time.Second // until the node says how often it sends pings
	last := time.Now()
	for {
		within, cancel := context.WithDeadline(ctx, last.Add(ping+pingDelay))
		_, frame, err := conn.Read(within)
		late := within.Err() != nil && ctx.Err() == nil
		cancel()
		if late {
			return errors.New("no ping")
		}
		if err != nil {
			return err
		}
		for line := range strings.SplitSeq(strings.TrimSpace(string(frame)), "\n") {
			var reply struct{ Connect *struct{ Ping int } }
			if err := json.Unmarshal([]byte(line), &reply); err != nil {
				return fmt.Errorf("%s: %w", line, err)
			}
			if reply.Connect != nil {
				ping = time.Duration(reply.Connect.Ping) * time.Second
			}
			if line == "{}" || reply.Connect != nil {
				last = time.Now()
			}
		}
	}
}
