package phonetest

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const (
	priceCount = 20
	tickEvery  = time.Second / 15 // Each tick changes all prices, which makes 300 changes a second.
	// A list must say that it is stale after ten seconds. The rest is a margin for a busy machine.
	maxLiveAge = 20 * time.Second
)

// TestSlowLink gives each client a link of 100 kbit/s to the edge node of three voters, and a list of prices that
// change five times faster than that. Ages are counted in ticks, so they stand still when the machine does.
func TestSlowLink(t *testing.T) {
	t.Parallel()
	all := languages(t)
	brokers := kafkatest.Fake(t).Brokers()
	for _, topic := range []string{"prices", "trades"} {
		err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 3, 1, map[string]string{"cleanup.policy": "compact"})
		if err != nil {
			t.Fatal(err)
		}
	}
	edge := nodetest.StartWithEdge(t, 3, brokers, "prices,trades")
	link := tcpproxy.Start(t, tcpproxy.Config{To: edge.Client, ToServer: throttle, ToClient: throttle})
	m := &market{t: t, producer: kafkatest.NewProducer(t, brokers), ticker: time.NewTicker(tickEvery)}
	defer m.ticker.Stop()
	m.tick()
	m.boards = []*board{newGoBoard(t, link.Addr())}
	for _, l := range all {
		m.boards = append(m.boards, newPhoneBoard(t, l, link.Addr()))
	}
	m.awaitCurrent()
	for _, b := range m.boards {
		b.network.dialed.Store(0)
	}

	m.tickUntil("a backlog", func(*board) bool { return m.ticks >= 150 })
	for _, b := range m.boards {
		b.ages = nil
	}
	m.tickUntil("enough samples", func(b *board) bool { return len(b.ages) >= 225 })
	m.publish()
	for _, b := range m.boards {
		slices.Sort(b.ages)
		t.Logf("FIGURE %s at 100 kbit/s: the oldest price is %.1f s old (median; at most %.1f s), and a publish takes %.1f s",
			b.name, b.ages[len(b.ages)/2].Seconds(), slices.Max(b.ages).Seconds(), b.answeredAfter.Seconds())
	}

	link.Pause()
	silent := time.Now()
	m.tickUntil("stale lists on a silent network", func(b *board) bool { return !b.isLive })
	t.Logf("FIGURE on a silent network, all lists are stale after %.1f s", time.Since(silent).Seconds())
	link.Resume()
	m.tickUntil("live lists while prices keep changing", func(b *board) bool { return b.isLive })
	m.awaitCurrent()
	for _, b := range m.boards {
		if b.network.dialed.Load() > 0 {
			t.Errorf("%s has connected again", b.name)
		}
	}
}

// throttle copies 100 kbit/s. The backlog waits in the sockets, as it does in a proxy.
func throttle(to io.Writer, from io.Reader) {
	const perByte = 8 * time.Second / 100_000
	for packet := make([]byte, 1400); ; {
		size, err := from.Read(packet)
		if err != nil {
			return
		}
		time.Sleep(time.Duration(size) * perByte)
		_, err = to.Write(packet[:size])
		if err != nil {
			return
		}
	}
}

// A market writes prices, and checks what the boards show after each tick.
type market struct {
	t        *testing.T
	producer *kafkatest.Producer
	ticker   *time.Ticker
	ticks    int
	boards   []*board
}

func (m *market) tick() {
	<-m.ticker.C
	m.ticks++
	var records []*kafkatest.Record
	for key := range priceCount {
		// The noise keeps compression from making the link fast enough.
		value := object{"tick": m.ticks, "noise": rand.Text() + rand.Text() + rand.Text() + rand.Text()}
		records = append(records, &kafkatest.Record{Topic: "prices", Key: fmt.Append(nil, key), Value: []byte(text(value))})
	}
	m.producer.Produce(records...)
	for _, b := range m.boards {
		ticks, isLive := b.look()
		if len(ticks) != priceCount {
			m.t.Fatalf("%s has %d prices", b.name, len(ticks))
		}
		age := time.Duration(m.ticks-slices.Min(ticks)) * tickEvery
		if isLive && age > maxLiveAge {
			m.t.Fatalf("%s is live with a price that is %v old", b.name, age)
		}
		b.isLive, b.ages = isLive, append(b.ages, age)
	}
}

// tickUntil ticks until a condition has held for each board.
func (m *market) tickUntil(what string, holds func(*board) bool) {
	deadline := time.Now().Add(waitTime)
	for left := slices.Clone(m.boards); len(left) > 0; left = slices.DeleteFunc(left, holds) {
		if time.Now().After(deadline) {
			m.t.Fatalf("%s: waited for %s", left[0].name, what)
		}
		m.tick()
	}
}

func (m *market) publish() {
	sent := time.Now()
	for _, b := range m.boards {
		b.publish()
	}
	m.tickUntil("the answer to a publish", func(b *board) bool {
		b.answeredAfter = time.Since(sent)
		return b.isAcked()
	})
}

func (m *market) awaitCurrent() {
	for _, b := range m.boards {
		eventually(m.t, b.name+" to be live with the last prices", func() bool {
			ticks, isLive := b.look()
			return isLive && len(ticks) == priceCount && slices.Min(ticks) == m.ticks
		})
	}
}

// A board is a client with the list of all prices.
type board struct {
	name    string
	network *network
	look    func() (ticks []int, isLive bool)
	publish func()
	isAcked func() bool

	isLive        bool
	ages          []time.Duration
	answeredAfter time.Duration
}

func newPhoneBoard(t *testing.T, l language, node string) *board {
	b := &board{name: string(l), network: newNetwork(t, []string{node})}
	a := startApp(t, l)
	a.tell("client", "", "", object{"nodes": []string{"ws://" + b.network.addrs[0] + "/ws"}, "backoff_ms": 200})
	a.tell("list", "prices", "/prices/*", nil)
	b.look = func() (ticks []int, isLive bool) {
		snapshot := a.newest("prices")
		for _, r := range snapshot.records() {
			ticks = append(ticks, int(r["data"].(object)["tick"].(float64)))
		}
		return ticks, snapshot.Fields["live"] == true
	}
	b.publish = func() { a.tell("pub", "trade", "/trades/"+b.name, object{"text": "buy"}) }
	b.isAcked = func() bool { return len(a.said("trade", "acked")) > 0 }
	return b
}

func newGoBoard(t *testing.T, node string) *board {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	b := &board{name: "go", network: newNetwork(t, []string{node})}
	client, err := tidewire.New(tidewire.Config{Nodes: b.network.addrs})
	must(err)
	t.Cleanup(func() { client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	sub, err := client.Subscribe(ctx, "/prices/*", tidewire.SubOptions{State: true})
	must(err)
	b.look = func() (ticks []int, isLive bool) {
		isLive = sub.Freshness().IsLive
		for _, r := range sub.Records() {
			var price struct{ Tick int }
			must(json.Unmarshal(r.Data, &price))
			ticks = append(ticks, price.Tick)
		}
		return ticks, isLive
	}
	var publishing sync.WaitGroup
	t.Cleanup(publishing.Wait)
	answer := make(chan error, 1)
	b.publish = func() {
		publishing.Go(func() {
			_, err := client.Publish(t.Context(), "/trades/go", tidewire.Message{Value: tidewire.Text("buy")})
			answer <- err
		})
	}
	b.isAcked = func() bool {
		select {
		case err := <-answer:
			must(err)
			return true
		default:
			return false
		}
	}
	return b
}
