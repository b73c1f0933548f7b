package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/mono"
)

// In the scenarios crowds-mixed-… and crowds-busy, the clients ask for what an app needs at its start. This file has
// their topics and nodes, and app_linux.go has the client.

// appData has the rows and records of a crowd. All runs share it, because no client changes it.
type appData struct{ lists, inbox *producer }

func (d *appData) close() {
	for _, p := range []*producer{d.lists, d.inbox} {
		if p != nil {
			dropTopic(p)
		}
	}
}

// appDataOf returns the data for so many clients.
func (b *bench) appDataOf(ctx context.Context, clients int) (*appData, error) {
	if d := b.apps[clients]; d != nil {
		return d, nil
	}
	lists, err1 := b.writeAppTopic(ctx, clients, appRows, appRowKey)
	inbox, err2 := b.writeAppTopic(ctx, clients, appRecords, func(client, _ int) string { return appKey(client) })
	d := &appData{lists, inbox}
	if err := errors.Join(err1, err2); err != nil {
		d.close()
		return nil, err
	}
	b.apps[clients] = d
	return d, nil
}

// writeAppTopic fills a new topic. The clients take turns, so the records of each are far apart. The caller must drop a
// result that is not nil, also after an error.
func (b *bench) writeAppTopic(ctx context.Context, clients, each int, key func(client, n int) string) (*producer, error) {
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), appValueSize, 0)
	if err != nil {
		return nil, err
	}
	if _, err := createTopic(ctx, p.cl, p.topic, partitions, true); err != nil {
		return p, err
	}
	return p, b.fill(ctx, p.topic, clients*each, func(bulk *producer, i int) {
		client, n := i%clients, i/clients
		bulk.write([]byte(key(client, n)), appendAppValue(nil, client, n))
	}, kgo.ProducerBatchMaxBytes(64<<10))
}

func (b *bench) mixed(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	data, err := b.appDataOf(ctx, b.clientsOf(s))
	if err != nil {
		return nil, err
	}
	w, err := b.crowdWalls(s, server)
	if err != nil {
		return nil, err
	}
	topics := appTopics{Lists: data.lists.topic}
	w.alsoExposed = topics.Lists
	// The nodes start at the end of the topics. So they start quickly, and only Kafka has the records.
	w.env = append(w.env, "TIDEWIRE_KAFKA_START=latest", "TIDEWIRE_STATE="+topics.Lists)
	if s.asks == asksMixed {
		// With an earlier run's topic of presence, the nodes would delete its orphaned keys during this run.
		topics.Inbox, topics.Presence = data.inbox.topic, fmt.Sprintf("bench-%d-%d-presence", b.began.Unix(), b.topics)
		compacted := map[string]*string{"cleanup.policy": kadm.StringPtr("compact")}
		if _, err := kadm.NewClient(data.lists.cl).CreateTopic(ctx, partitions, -1, compacted, topics.Presence); err != nil {
			return nil, fmt.Errorf("create topic %s: %w", topics.Presence, err)
		}
		defer deleteTopic(ctx, data.lists.cl, topics.Presence)
		w.alsoExposed += "," + topics.Inbox
		w.env = append(w.env, "TIDEWIRE_MAX_SINCE="+appSince, "TIDEWIRE_PRESENCE="+topics.Presence)
	}
	r, err := b.startCrowdRun(ctx, s, server, w)
	if err != nil {
		return nil, err
	}
	defer func() {
		r.close()
		for _, n := range r.nodes.cluster.List {
			_ = os.RemoveAll(n.Dir) // Otherwise the kernel would write the states to the disk during the next run.
		}
	}()
	r.wants.App = &topics
	if s.audience > 0 {
		return r.measureWithAudience(ctx)
	}
	return r.measure(ctx)
}

// measureWithAudience first connects so many clients for the earlier clients' records that those fill the node's core.
func (r *crowdRun) measureWithAudience(ctx context.Context) (map[string]map[string]float64, error) {
	audience, err := startWorker(r.b.o.WorkerCommand, filepath.Join(r.nodes.cluster.Dir, "audience.log"))
	if err != nil {
		return nil, err
	}
	defer audience.close()
	order := &crowdOrder{Node: r.nodes.hosts[0], AudienceOf: r.nodes.subject(0), Tokens: make([]string, r.b.scaled(r.s.audience))}
	for i := range order.Tokens {
		order.Tokens[i] = r.nodes.token()
	}
	opening, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	got, err := audience.ask(opening, workerOrder{Crowd: order})
	for err == nil && got.Ready < int64(len(order.Tokens)) {
		_ = mono.Sleep(opening, 50*time.Millisecond) // If the time is over, ask says so.
		got, err = audience.ask(opening, workerOrder{})
	}
	if err != nil {
		return nil, err
	}
	samples, err := r.measure(ctx)
	if err != nil {
		return nil, err
	}
	got, err = audience.ask(ctx, workerOrder{})
	v := samples[r.server]
	v["closed"] += float64(got.Closed)
	delete(v, "back_ratio") // Much of the CPU time is for the audience.
	delete(v, "client_cpu_ms")
	return samples, err
}
