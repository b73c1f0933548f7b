package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
)

// In the scenario crowds-slow-lists, the crowd watches one list that changes far faster than its clients read. One fast
// client gets every change of that list.

const (
	slowListKeys    = 200
	slowListChanges = 12_000 // a second
	// changeEvery is the time between two batches of changes.
	changeEvery = 10 * time.Millisecond

	// A slow client reads 4 KB a second.
	slowReadBytes = 1000
	slowReadEvery = 250 * time.Millisecond
	// slowReadTurns is into how many turns the slow clients are divided, so that they do not all read at once.
	slowReadTurns = 50
)

func (b *bench) slowLists(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	list, err := b.listTopic(ctx)
	if err != nil {
		return nil, err
	}
	defer dropTopic(list)
	w, err := b.crowdWalls(s, server)
	if err != nil {
		return nil, err
	}
	w.alsoExposed = list.topic
	// With the other crowds' short cache, the slow clients would lose their place in it, and the older build would drop them.
	w.env = slices.DeleteFunc(w.env, func(v string) bool { return v == crowdCacheTTL })
	r, err := b.startCrowdRun(ctx, s, server, w)
	if err != nil {
		return nil, err
	}
	defer r.close()
	fast, err := newLoad(1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = fast.Close() }()
	everything := r.nodes.client(0, "/"+list.topic+"/*")
	everything.token, everything.several = w.tokens(list.topic)(), true
	if err := fast.open(ctx, []client{everything}); err != nil {
		return nil, err
	}

	changing, stop := context.WithCancel(ctx)
	changed := make(chan error, 1)
	go func() { changed <- b.changeList(changing, list) }()
	v := map[string]float64{}
	r.wants = crowdOrder{Topic: list.topic, ReadsListSlowly: true}
	r.stay = func(ctx context.Context) error { return r.measureFastClient(ctx, v, fast) }
	err = r.measureUsual(ctx, v)
	if err == nil {
		b.prof.start(b, s.Name+"-"+server, r.nodes.cluster.List[0].Admin, resumeEvery+b.o.Duration)
		err = r.measureCrowd(ctx, v)
		b.prof.wait()
	}
	stop()
	if err := errors.Join(err, <-changed); err != nil {
		return nil, errors.Join(err, r.nodes.died())
	}
	v["closed"] += float64(fast.counters().closed)
	delete(v, "back_ratio") // Most of the CPU time is from after the lists had begun.
	delete(v, "client_cpu_ms")
	delete(v, "other_resume_s") // It came from the cache.
	if r.load.counters().closed == 0 {
		err = r.drain(ctx, v, int64(r.sent)*bystanders)
	}
	return map[string]map[string]float64{server: v}, err
}

// listTopic creates a compacted topic for the list. It has one partition, because a request for each of several would fill the
// core of Kafka and the other nodes.
func (b *bench) listTopic(ctx context.Context) (*producer, error) {
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), priceSize, time.Millisecond)
	if err != nil {
		return nil, err
	}
	_, err = kadm.NewClient(p.cl).CreateTopic(ctx, 1, -1, map[string]*string{"cleanup.policy": kadm.StringPtr("compact")}, p.topic)
	if err == nil {
		_, err = createTopic(ctx, p.cl, p.topic, 1, true) // This waits for the leader.
	}
	if err != nil {
		dropTopic(p)
		return nil, fmt.Errorf("create a topic for the list: %w", err)
	}
	for key := range slowListKeys {
		p.keys = append(p.keys, []byte(keyName(key)))
	}
	return p, nil
}

// changeList changes the keys in turn until ctx ends.
func (b *bench) changeList(ctx context.Context, list *producer) error {
	changes, began := feed{keys: len(list.keys)}, time.Now()
	for list.err() == nil && mono.Sleep(ctx, changeEvery) == nil {
		for due := uint64(time.Since(began).Seconds() * slowListChanges * b.o.Scale); changes.sent < due; {
			list.produce(changes.next())
		}
	}
	return list.err()
}

// measureFastClient measures a window that begins when the slow clients' buffers have had time to fill.
func (r *crowdRun) measureFastClient(ctx context.Context, v map[string]float64, fast *Load) error {
	if err := mono.Sleep(ctx, 2*r.b.o.Warmup); err != nil {
		return err
	}
	node := r.nodes.cluster.List[0]
	before, err1 := usageOf(node.Proc.Cmd.Process.Pid)
	fast.collect()
	cores := r.b.meterCores()
	err2 := mono.Sleep(ctx, r.b.o.Duration)
	got := fast.collect().groups[0]
	after, err3 := usageOf(node.Proc.Cmd.Process.Pid)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	if got.n == 0 {
		return errNothing
	}
	latencies(v, "fast_", &got)
	cores.note(v, "fast_")
	v["cores"] = (after.cpu - before.cpu).Seconds() / r.b.o.Duration.Seconds()
	return nil
}

// readSlowly lets the subscribed clients of one turn read up to size bytes, and schedules the next turn. They answer a ping when
// they get to it.
func (t *thread) readSlowly(turn, size int) {
	if t.ended {
		return
	}
	time.AfterFunc(slowReadEvery/slowReadTurns, func() { t.post(func() { t.readSlowly((turn+1)%slowReadTurns, size) }) })
	whole := t.buf
	t.buf = whole[:size]
	for i := turn; i < len(t.conns); i += slowReadTurns {
		if c := t.conns[i]; c.state == stateLive {
			t.ready(c, unix.EPOLLIN)
		}
	}
	t.buf = whole
}

// leaveToReadSlowly ends the events for a client's data. epoll still reports errors and the end of the connection.
func (t *thread) leaveToReadSlowly(c *conn) {
	_ = unix.EpollCtl(t.epoll, unix.EPOLL_CTL_MOD, c.fd, &unix.EpollEvent{Fd: c.slot})
}
