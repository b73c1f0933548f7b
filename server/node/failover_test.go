package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// This file has a failover under load, with its checks. TestStormOfFailovers plays the mirror, and
// TestFailoverWithMirrorMaker has a real one.

const (
	failoverEvents = "events" // a stream, to which clients also publish
	failoverOrders = "orders" // a compacted topic
	// failoverPast is how many records the stream has before the cluster starts. Nobody must get them.
	failoverPast = 1500
)

var failoverTopics = map[string]int{failoverEvents: 3, failoverOrders: 2}

// A failoverRun is a cluster whose Kafka is replaced by a mirror while clients read and publish.
type failoverRun struct {
	*aCluster
	readers map[string]*intermittentWatcher
	lists   []*stateClient

	written  atomic.Int64 // counts the records of the backend, each of which has another value
	stopLoad func()

	stopPublishing func()
	losesAnswers   atomic.Bool // so that publishes are written, but wait for the failover
	mu             sync.Mutex
	publishes      []*failoverPublish
	// mirrored is what the mirror had of the stream when the first Kafka was lost.
	mirrored []kafkatest.Record
}

type failoverPublish struct {
	value        string
	began, ended time.Time
	err          error
}

// An intermittentWatcher is a subscriber that can go offline.
type intermittentWatcher struct {
	*watcher
	isOffline atomic.Bool
}

func (w *intermittentWatcher) goOffline() {
	w.isOffline.Store(true)
	w.cut()
}

func createFailoverTopics(t *testing.T, k *aKafka, configs map[string]string) {
	k.create(t, failoverEvents, failoverTopics[failoverEvents], configs)
	compacted := map[string]string{"cleanup.policy": "compact"}
	for name, value := range configs {
		compacted[name] = value
	}
	k.create(t, failoverOrders, failoverTopics[failoverOrders], compacted)
}

func startFailoverRun(t *testing.T, k *aKafka) *failoverRun {
	createFailoverTopics(t, k, nil)
	var past []*kafkatest.Record
	for i := range failoverPast {
		past = append(past, &kafkatest.Record{
			Topic: failoverEvents, Key: fmt.Appendf(nil, "k%d", i%50), Value: fmt.Appendf(nil, `"past %d"`, i),
			Timestamp: time.Now().Add(-time.Hour + time.Duration(i)*time.Second),
		})
	}
	kafkatest.NewProducer(t, k.brokers).Produce(past...)

	var mappings []*bridge.Mapping
	for _, text := range []string{"copy=" + failoverEvents + ":all/${key}", "mine+state=" + failoverOrders + ":${value.customer}/${key}"} {
		mapping, err := bridge.ParseMapping(text)
		if err != nil {
			t.Fatal(err)
		}
		mappings = append(mappings, mapping)
	}
	r := &failoverRun{readers: map[string]*intermittentWatcher{}}
	r.aCluster = startCluster(t, k, 3, failoverEvents+","+failoverOrders, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes, cfg.Mappings = 3, 16<<20, mappings
		cfg.PublishTopics, _ = kafkaio.ParseSelectors(failoverEvents)
		withEdges(cfg)
	})
	r.addEdge("e1")

	for i, name := range []string{"current", "current, of a mapping", "behind", "offline"} {
		subject := "/" + failoverEvents + "/*"
		if strings.HasSuffix(name, "mapping") {
			subject = "/copy/*"
		}
		w := new(intermittentWatcher)
		w.watcher = watch(t, subject, 0, func(attempt int) string {
			for w.isOffline.Load() && t.Context().Err() == nil {
				time.Sleep(50 * time.Millisecond)
			}
			if attempt > 0 {
				time.Sleep(100 * time.Millisecond)
			}
			return r.addr(i + attempt)
		})
		r.readers[name] = w
	}
	for i, subject := range []string{"/" + failoverOrders + "/*", "/mine/c1/*"} {
		r.lists = append(r.lists, holdState(t, subject, func(attempt int) string {
			time.Sleep(100 * time.Millisecond)
			return r.addr(3 + i + attempt)
		}))
	}
	r.startLoad(k)
	r.startPublishing()
	return r
}

// startLoad lets a backend write to both topics until stopLoad is called.
func (r *failoverRun) startLoad(k *aKafka) {
	producer := kafkatest.NewProducer(r.t, k.brokers)
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for mono.Sleep(ctx, 40*time.Millisecond) == nil {
			n := r.written.Add(1)
			order := &kgo.Record{Topic: failoverOrders, Key: fmt.Appendf(nil, "o%d", n*7%60)}
			if n%9 != 0 {
				order.Value = fmt.Appendf(nil, `{"customer":"c%d","n":%d}`, n%7%3, n)
			}
			event := &kgo.Record{Topic: failoverEvents, Key: fmt.Appendf(nil, "k%d", n%50), Value: fmt.Appendf(nil, `"event %d"`, n)}
			producer.Client.ProduceSync(ctx, event, order) // Errors do not matter, because the checks use what the mirror has.
		}
	})
	r.stopLoad = sync.OnceFunc(func() {
		cancel()
		producer.Client.Close() // A record that is on its way to a dead broker does not end with its context.
		running.Wait()
	})
	r.t.Cleanup(r.stopLoad)
}

// A lossyConn is the connection of an app that gets no more answers once losesAnswers is set.
type lossyConn struct {
	net.Conn
	losesAnswers *atomic.Bool
}

func (c lossyConn) Read(b []byte) (int, error) {
	for hasLost := false; ; hasLost = true {
		n, err := c.Conn.Read(b)
		switch {
		case err != nil:
			return 0, err
		case c.losesAnswers.Load():
		case hasLost:
			return 0, io.ErrUnexpectedEOF
		default:
			return n, nil
		}
	}
}

// startPublishing lets two apps publish until stopPublishing is called, which waits for all answers. The second one
// has a lossyConn.
func (r *failoverRun) startPublishing() {
	lossy := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := simnet.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return lossyConn{conn, &r.losesAnswers}, nil
	}}}
	var clients []*tidewire.Client
	for _, transport := range []*http.Client{http.DefaultClient, lossy} {
		client, err := tidewire.New(tidewire.Config{
			Nodes: []string{r.addr(0), r.addr(1), r.addr(2), r.addr(3)}, InOrder: true, HTTPClient: transport, BackoffMax: time.Second,
		})
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(func() { client.Close() })
		clients = append(clients, client)
	}
	starting, stop := context.WithCancel(r.t.Context())
	waiting, giveUp := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	for lane := range 8 {
		running.Go(func() {
			for n := 0; mono.Sleep(starting, 400*time.Millisecond) == nil; n++ {
				p := &failoverPublish{value: fmt.Sprintf(`"publish %d.%d"`, lane, n), began: time.Now()}
				_, p.err = clients[lane%2].Publish(waiting, fmt.Sprintf("/%s/p%d", failoverEvents, lane), tidewire.Message{Value: tidewire.JSON(json.RawMessage(p.value))})
				p.ended = time.Now()
				r.mu.Lock()
				r.publishes = append(r.publishes, p)
				r.mu.Unlock()
			}
		})
	}
	r.stopPublishing = sync.OnceFunc(func() {
		stop()
		defer time.AfterFunc(waitTime, giveUp).Stop()
		running.Wait()
	})
	r.t.Cleanup(r.stopPublishing)
}

// restartWith stops node i if it runs, and starts it with the addresses of a Kafka.
func (c *aCluster) restartWith(i int, k *aKafka) {
	c.stop(i)
	c.nodes[i].cfg.KafkaBrokers = k.brokers
	c.start(i)
}

// emptyDisk gives a stopped voter an empty data directory.
func (c *aCluster) emptyDisk(i int) { c.nodes[i].cfg.DataDir = filepath.Join(c.t.TempDir(), "data") }

// awaitRefusal waits until a node says that it reaches the Kafka with this id, and is not ready because of that.
func (a *aNode) awaitRefusal(t *testing.T, clusterID string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s to refuse the Kafka %s", a.cfg.NodeID, clusterID), func() bool {
		code, body := a.ask("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, fmt.Sprintf("tidectl failover -to %q", clusterID))
	})
}

// change sends an operator's request to a node, and returns the error in the last line of its answer.
func (a *aNode) change(path string, c admin.KafkaChange) error {
	request, _ := json.Marshal(c)
	client := http.Client{Timeout: waitTime}
	res, err := client.Post("http://"+a.cfg.AdminListen+path, "application/json", bytes.NewReader(request))
	if err != nil {
		return err
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	if err != nil || !bytes.HasSuffix(answer, []byte("{\"done\":true}\n")) {
		return errors.Join(err, fmt.Errorf("HTTP %d: %s", res.StatusCode, answer))
	}
	return nil
}

// A failoverResult counts what happened to the records and publishes of a run.
type failoverResult struct {
	duplicates map[string]int // by subscriber, without the records that the mirror itself has twice
	past       map[string]int // the records from before the cluster's start
	waiting    int            // the publishes that waited through the failover
	found      int            // those of them whose first copy the mirror had
}

// finish lets all clients work with the mirror, and then checks the promises that hold after any failover.
func (r *failoverRun) finish(mirror *aKafka, movedAt time.Time) failoverResult {
	t := r.t
	r.kafka = mirror
	r.losesAnswers.Store(false)
	for _, w := range r.readers {
		w.isOffline.Store(false)
	}
	time.Sleep(2 * time.Second)
	r.stopPublishing()
	r.stopLoad()
	r.waitReady()

	copies, mirrored := countValues(kafkatest.ReadCommitted(t, mirror.brokers, failoverEvents)), countValues(r.mirrored)
	result := failoverResult{duplicates: map[string]int{}, past: map[string]int{}}
	for name, w := range r.readers {
		for value, count := range r.awaitAll(name, w.watcher, copies) {
			// MirrorMaker may have sent an old record again, among new ones.
			if strings.HasPrefix(value, `"past`) && count >= copies[value] {
				result.past[name]++
			}
			result.duplicates[name] += max(0, count-max(1, copies[value]))
		}
		w.mu.Lock()
		if !slices.ContainsFunc(w.gaps, func(f frame) bool { return f.Gap == bridge.ReasonFailover || f.Reason == bridge.ReasonFailover }) {
			t.Errorf("subscriber %q was not told of the failover: %+v", name, w.gaps)
		}
		w.mu.Unlock()
	}

	for _, p := range r.publishes {
		if p.err != nil {
			t.Errorf("the publish %s has failed: %v", p.value, p.err)
		}
		// One that was acknowledged by the first Kafka is lost if the mirror lacks it.
		if want := max(1, mirrored[p.value]); p.ended.After(movedAt) && copies[p.value] != want {
			t.Errorf("the mirror has the publish %s %d times, want %d", p.value, copies[p.value], want)
		}
		if p.began.Before(movedAt) && p.ended.After(movedAt) {
			result.waiting++
			result.found += min(1, mirrored[p.value])
		}
	}

	// A cache stays empty if its node cannot reach the mirror, or copies it from a voter that cannot.
	var histories []*watcher
	for i := range r.nodes {
		histories = append(histories, watch(t, "/"+failoverEvents+"/p0", -1, func(int) string { return r.addr(i) }))
	}
	eventually(t, "a node to have history from before the failover", func() bool {
		return slices.ContainsFunc(histories, func(w *watcher) bool { return slices.Contains(w.texts(), "publish 0.0") })
	})

	orders := map[string]string{}
	for _, record := range kafkatest.ReadCommitted(t, mirror.brokers, failoverOrders) {
		orders[string(record.Key)] = string(record.Value)
	}
	state := map[string]string{}
	for key, value := range orders {
		var order struct{ Customer string }
		if json.Unmarshal([]byte(value), &order) == nil {
			state["/"+failoverOrders+"/"+key], state["/mine/"+order.Customer+"/"+key] = value, value
		}
	}
	for _, list := range r.lists {
		list.await(state)
	}
	return result
}

// awaitAll waits until a subscriber has each record that was written since the cluster's start. It returns how often
// the subscriber has each value.
func (r *failoverRun) awaitAll(name string, w *watcher, values map[string]int) (received map[string]int) {
	var missing, problems []string
	for end := time.Now().Add(waitTime); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		var records map[int32][]got
		records, problems = w.snapshot()
		received, missing = map[string]int{}, nil
		for _, partition := range records {
			for _, record := range partition {
				received[record.text]++
			}
		}
		for value := range values {
			if received[value] == 0 && !strings.HasPrefix(value, `"past`) {
				missing = append(missing, value)
			}
		}
		if len(missing) == 0 {
			break
		}
	}
	if len(missing)+len(problems) > 0 {
		slices.Sort(missing)
		r.t.Errorf("subscriber %q misses %d records, such as %v; problems: %v", name, len(missing), missing[:min(8, len(missing))], problems)
	}
	return received
}

func countValues(records []kafkatest.Record) map[string]int {
	counts := map[string]int{}
	for _, record := range records {
		counts[string(record.Value)]++
	}
	return counts
}
