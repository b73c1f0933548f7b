package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
)

const (
	listRowBytes  = 270
	shortLists    = 1200 // Each topic has this many lists of shortList rows.
	costClients   = 2    // So few clients cause no queue, whose work would count as that of their lists.
	listWindowsIn = 5    // Each of the many windows lasts only this part of Options.Duration.
)

// A listTable has the rows of the scenario lists. Their order is random, so the rows of a list are scattered as those
// of a real customer are.
type listTable struct {
	keys       []string
	values     *orders
	shortLists int
	rows       map[int]int       // This has the scaled length of each kind of list.
	topics     map[int]*producer // Each topic has all rows. The key is its number of partitions.
}

func (b *bench) newListTable() *listTable {
	t := &listTable{shortLists: b.scaled(shortLists), topics: make(map[int]*producer)}
	t.rows = map[int]int{shortList: shortList, mediumList: b.scaled(mediumList), longList: b.scaled(longList)}
	add := func(kind, number int) {
		for range t.rows[kind] {
			t.keys = append(t.keys, fmt.Sprintf("%d-%d/%d", kind, number, len(t.keys)))
		}
	}
	for number := range t.shortLists {
		add(shortList, number)
	}
	add(mediumList, 0)
	add(longList, 0)
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(t.keys), func(i, k int) { t.keys[i], t.keys[k] = t.keys[k], t.keys[i] })
	t.values = newOrders(len(t.keys), listRowBytes, false)
	return t
}

// listsOf returns how many lists the table has for a case.
func (t *listTable) listsOf(c listCase) int {
	if c.rows == shortList {
		return t.shortLists
	}
	return 1
}

// writeTopics creates and fills the topics that the table does not have yet.
func (t *listTable) writeTopics(ctx context.Context, b *bench) error {
	for _, partitions := range listPartitions {
		if t.topics[partitions] != nil {
			continue
		}
		p, err := b.orderTopic(ctx, partitions)
		if err != nil {
			return err
		}
		err = b.fill(ctx, p.topic, len(t.keys), func(bulk *producer, i int) { bulk.write([]byte(t.keys[i]), t.values.value(i)) })
		if err != nil {
			dropTopic(p)
			return err
		}
		t.topics[partitions] = p
	}
	return nil
}

func (t *listTable) close() {
	for _, p := range t.topics {
		dropTopic(p)
	}
}

// listCosts measures the scenario lists for one server.
func (b *bench) listCosts(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	v := make(map[string]float64)
	if b.listTable == nil { // All servers and runs share it.
		b.listTable = b.newListTable()
	}
	if server == ServerPostgres {
		return map[string]map[string]float64{server: v}, b.postgresCosts(ctx, v)
	}
	if err := b.listTable.writeTopics(ctx, b); err != nil {
		return nil, err
	}
	var topics []string
	for _, partitions := range listPartitions {
		topics = append(topics, b.listTable.topics[partitions].topic)
	}
	b.topics++
	// The nodes start at the ends of the topics, so no row is in their caches.
	nodes, err := b.startCluster(b.programOf(server), fmt.Sprintf("%s-%d", topics[0], b.topics), strings.Join(topics, ","),
		[]string{"TIDEWIRE_KAFKA_START=latest", "TIDEWIRE_MAX_FRAMES_PER_SECOND=0", "TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND=0"})
	if err != nil {
		return nil, err
	}
	defer func() {
		nodes.Close()
		for _, n := range nodes.List {
			_ = os.RemoveAll(n.Dir)
		}
	}()
	if err := nodes.WaitReady(ctx); err != nil {
		return nil, err
	}
	err = b.measureLists(ctx, s, nodes.List[0], v)
	return map[string]map[string]float64{server: v}, errors.Join(err, nodes.Died())
}

func (b *bench) measureLists(ctx context.Context, s *Scenario, n *rig.Node, v map[string]float64) error {
	window := b.o.Duration / listWindowsIn
	for _, c := range listCases { // The first lists wait for the indexes, and fill the node's pools.
		if _, err := b.openLists(ctx, n, c, 1, 0); err != nil {
			return err
		}
	}
	if err := mono.Sleep(ctx, b.o.Warmup); err != nil {
		return err
	}
	for _, c := range []listCase{usualSub, usualGet} {
		began := time.Now()
		lists, err := b.openLists(ctx, n, c, s.Clients, window)
		if err != nil {
			return err
		}
		v[c.rateMetric()] = lists / time.Since(began).Seconds()
	}
	for _, c := range listCases {
		before, err1 := usageOf(n.Proc.Cmd.Process.Pid)
		lists, err2 := b.openLists(ctx, n, c, costClients, window)
		after, err3 := usageOf(n.Proc.Cmd.Process.Pid)
		if err := errors.Join(err1, err2, err3); err != nil {
			return err
		}
		v[c.cpuMetric()], v["long_anon_mb"] = millis(after.cpu-before.cpu)/lists, float64(after.anon)/1e6
	}
	for _, r := range listRatios {
		if under := v[r.under.cpuMetric()]; under > 0 {
			v[r.Name] = v[r.over.cpuMetric()] / under
		}
	}
	return nil
}

// openLists lets each client open one list after the other during a window, and at least one. It returns their number.
func (b *bench) openLists(ctx context.Context, n *rig.Node, c listCase, clients int, window time.Duration) (float64, error) {
	t, end := b.listTable, time.Now().Add(window)
	var lists atomic.Int64
	var all sync.WaitGroup
	errs := make([]error, clients)
	for i := range clients {
		all.Go(func() {
			client := newListClient(n.Client)
			defer client.close()
			for isFirst := true; errs[i] == nil && (isFirst || time.Now().Before(end)); isFirst = false {
				subject := fmt.Sprintf("/%s/%d-%d/*", t.topics[c.partitions].topic, c.rows, rand.IntN(t.listsOf(c)))
				errs[i] = client.open(ctx, subject, c.isGet, t.rows[c.rows])
				lists.Add(1)
			}
		})
	}
	all.Wait()
	return float64(lists.Load()), errors.Join(errs...)
}
