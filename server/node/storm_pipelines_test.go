package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Apps upload to a key each, with many publishes in flight. They meet rate limits, refusals in the middle, cut
// connections, their own restarts and killed coordinators. Kafka must have each acknowledged publish once and in the
// order of the calls, and none that was reported as not written.
func TestStormOfPipelines(t *testing.T) {
	t.Parallel()
	simnet.Seeds(t, 2, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 13))
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "tracks", 2, map[string]string{"max.message.bytes": "2000"})
		rate := 40 + rng.IntN(100)
		c := startCluster(t, k, 3, "tracks", func(cfg *config.Config) {
			openForPublishing(t, "tracks")(cfg)
			cfg.Groups, cfg.Limits.SessionPublishes = 2, rate
		})
		var apps []*uploader
		var running sync.WaitGroup
		for i := range uint64(3) {
			app := &uploader{cluster: c, name: fmt.Sprint("app", i), rng: rand.New(rand.NewPCG(seed, i))}
			apps = append(apps, app)
			running.Go(app.run)
		}
		for range 2 {
			time.Sleep(time.Duration(500+rng.IntN(2000)) * time.Millisecond)
			victim := slices.IndexFunc(c.nodes, func(a *aNode) bool { return len(coordinated(a.node.Status(), "tracks")) > 0 })
			c.kill(max(victim, 0))
			time.Sleep(2 * time.Second)
			c.start(max(victim, 0))
			c.waitReady()
		}
		running.Wait()
		records := kafkatest.ReadCommitted(t, k.brokers, "tracks")
		for _, app := range apps {
			app.check(records)
		}
	})
}

// An uploader is an app that publishes numbers to the key with its name.
type uploader struct {
	cluster *aCluster
	name    string
	rng     *rand.Rand
	results []error // Each publish has one.

	mu         sync.Mutex
	conn       net.Conn
	sawSkipped bool // A node has skipped a publish, so several were in flight.
}

// A tappedConn notes what the nodes answer.
type tappedConn struct {
	net.Conn
	app *uploader
}

func (c tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.app.mu.Lock()
	defer c.app.mu.Unlock()
	c.app.sawSkipped = c.app.sawSkipped || strings.Contains(string(b[:n]), `"skipped"`)
	return n, err
}

func (u *uploader) start() *tidewire.Client {
	c := u.cluster
	host := c.net.Process(u.name)
	var nodes []string
	for i, a := range c.nodes {
		c.net.Slow(u.name, string(a.cfg.NodeID), 40*time.Millisecond)
		c.net.Slow(string(a.cfg.NodeID), u.name, 40*time.Millisecond)
		nodes = append(nodes, c.addr(i))
	}
	u.rng.Shuffle(len(nodes), func(i, k int) { nodes[i], nodes[k] = nodes[k], nodes[i] })
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := host.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		u.mu.Lock()
		defer u.mu.Unlock()
		u.conn = conn
		return tappedConn{conn, u}, nil
	}
	client, err := tidewire.New(tidewire.Config{Nodes: nodes, InOrder: true, BackoffMax: time.Second, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}}})
	if err != nil {
		panic(err)
	}
	return client
}

func (u *uploader) hasSeenSkipped() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.sawSkipped
}

func (u *uploader) cut() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.conn != nil {
		_ = u.conn.Close()
	}
}

// run publishes in bursts. After a restart it publishes again what had no result, with the same ids, as an outbox does.
func (u *uploader) run() {
	t, client := u.cluster.t, u.start()
	defer func() { _ = client.Close() }()
	var pending []*tidewire.Pending
	var messages []tidewire.Message
	publish := func(i int) (err error) {
		pending[i], err = client.PublishAsync("/tracks/"+u.name, messages[i])
		return err
	}
	// A few bursts may have no skipped publish by chance, so the app goes on until it has seen one.
	for burst := 0; burst < race.Less(16, 6) || burst < 100 && !u.hasSeenSkipped(); burst++ {
		for range 1 + u.rng.IntN(40) {
			i, padding := len(messages), 0
			if u.rng.IntN(25) == 0 {
				padding = 2000 // Kafka's limit refuses it.
			}
			messages = append(messages, tidewire.Message{Mid: fmt.Sprint(u.name, "-", i), Value: tidewire.Text(fmt.Sprint(i) + strings.Repeat(" ", padding))})
			pending = append(pending, nil)
			if err := publish(i); err != nil {
				t.Error(err)
				return
			}
		}
		time.Sleep(time.Duration(u.rng.IntN(1000)) * time.Millisecond)
		switch u.rng.IntN(6) {
		case 0, 1:
			u.cut()
		case 2:
			_ = client.Close()
			client = u.start()
			for i, p := range pending {
				if _, err := p.Wait(t.Context()); errors.Is(err, tidewire.ErrClosed) && publish(i) != nil {
					t.Error("a new client takes no publish")
					return
				}
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTime)
	defer cancel()
	for _, p := range pending {
		_, err := p.Wait(ctx)
		u.results = append(u.results, err)
	}
	if now, isKnown := client.NodeTime(); isKnown && time.Since(now).Abs() > time.Second {
		t.Errorf("the node's time is %v", now)
	}
}

func (u *uploader) check(records []kafkatest.Record) {
	t := u.cluster.t
	var got, want []int
	first := firstOfEach() // A killed coordinator may leave a second copy in Kafka, which no reader gets.
	for _, r := range records {
		if string(r.Key) == u.name && first(r) {
			n, _ := strconv.Atoi(strings.TrimSpace(string(r.Value)))
			got = append(got, n)
		}
	}
	for i, err := range u.results {
		refusal, isRefused := errors.AsType[*tidewire.Error](err)
		if err == nil {
			want = append(want, i)
		} else if !isRefused || refusal.Code != tidewire.CodeTooLarge {
			t.Errorf("%s: publish %d has failed: %v", u.name, i, err)
		}
	}
	if !slices.Equal(got, want) || !u.sawSkipped || len(want) == 0 {
		t.Errorf("%s: a publish was skipped: %t\nKafka has    %v\nacknowledged %v", u.name, u.sawSkipped, got, want)
	}
}
