package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/health"
)

// The console asks repeatedly and shows only some of the partitions. So it gets those, and a
// summary of all. The whole status of ten thousand partitions would be megabytes.

// Status is the answer to GET /status?view=console. Its nodes have no partitions.
type Status struct {
	Now int64 `json:"now"` // when the cluster was asked, in unix milliseconds; needed for rates
	health.Cluster
	Partitions Partitions    `json:"partitions"`
	Topics     Topics        `json:"topics"`
	Health     health.Report `json:"health"`
	Ingest     Ingest        `json:"ingest"`
	// Durations has an entry for the key of each problem in Health.
	Durations map[string]Duration `json:"durations"`
}

// Ingest sums up the topics that the cluster reads from Kafka. Mappings would count their sources again.
type Ingest struct {
	Topics     int   `json:"topics"`
	Partitions int   `json:"partitions"`
	Lag        int64 `json:"lag"`
	UnknownLag int   `json:"unknown_lag"` // Lag leaves out this many partitions.
	// BehindSeconds is how long the oldest unread record has been in Kafka at least.
	BehindSeconds int64 `json:"behind_seconds"`
	// IsKafkaUnknown means that Kafka has not listed its topics yet, so the counts may lack some.
	IsKafkaUnknown bool `json:"kafka_unknown,omitempty"`
}

func sumUp(topics []health.Progress) Ingest {
	sum := Ingest{Topics: len(topics)}
	for _, t := range topics {
		sum.Partitions += t.Partitions
		sum.Lag += t.Lag
		sum.UnknownLag += t.Unknown
		sum.BehindSeconds = max(sum.BehindSeconds, int64(t.Behind.Seconds()))
	}
	return sum
}

// Partitions are the partitions of the cluster, each once.
type Partitions struct {
	All        int    `json:"all"`
	Mapped     int    `json:"mapped"`               // All includes this many partitions of mappings.
	Unread     int    `json:"unread"`               // All includes this many partitions that are no longer read.
	Found      int    `json:"found"`                // whose topic contains the text
	LargestLag int64  `json:"largest_lag"`          // -1 if none is known
	Epochs     int64  `json:"epochs"`               // new epochs seen so far; compare two answers
	LastEpoch  string `json:"last_epoch,omitempty"` // the partition with the latest new epoch

	Shown []Partition `json:"shown"` // the first of those found
}

// Partition is a partition with its progress in offsets per second. Rate is null while it is
// not known.
type Partition struct {
	bridge.PartitionStatus
	Rate *float64 `json:"rate"`

	behind time.Duration // see backlog.age
}

const (
	maxPartitions = 200
	// askEvery is how often the cluster is asked, however many consoles are open.
	askEvery = time.Second
)

// View is the state of the cluster for the consoles. Any goroutine may use it.
type View struct {
	Ask      func(context.Context) health.Cluster
	Mappings []*bridge.Mapping
	// KafkaTopics returns Kafka's last list, or nil before the first. It says what should be read: a status
	// lacks partitions that have never started, and has topics that are no longer configured.
	KafkaTopics func() map[string]bridge.TopicMeta
	// HidesFields reports whether the answers must omit a mapping's template, which names fields. It may be nil.
	HidesFields func(mapping string) bool

	mu         sync.Mutex
	at         time.Time
	cluster    health.Cluster
	partitions []Partition // by name
	topics     []Topic     // those with problems first, then the busiest; answers share it, so it is replaced and never changed
	health     health.Report
	ingest     Ingest
	durations  map[string]Duration
	clock      problemClock
	ranking    ranking
	seen       map[bridge.TopicPartition]seenPartition
	epochs     int64
	lastEpoch  string
}

// seenPartition is where a partition was the last time.
type seenPartition struct {
	epoch   bridge.Epoch
	next    bridge.Offset
	backlog backlog
}

// Status answers GET /status?view=console&topic=&order=.
func (v *View) Status(ctx context.Context, text, order string) Status {
	v.refresh(ctx)
	return v.status(text, order)
}

// refresh asks the cluster, unless that was done a moment ago.
func (v *View) refresh(ctx context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Since(v.at) < askEvery*9/10 { // a console's requests are not exactly regular
		return
	}
	// The next request may use the answer, and Ask has its own time limit.
	status := v.Ask(context.WithoutCancel(ctx))
	v.update(status, time.Now())
}

// update computes what the consoles show from a cluster's status. The caller holds the mutex.
func (v *View) update(status health.Cluster, now time.Time) {
	best := bestPartitions(status.Nodes)
	seconds := now.Sub(v.at).Seconds()
	seen := make(map[bridge.TopicPartition]seenPartition, len(best))
	v.partitions = v.partitions[:0]
	for _, p := range best {
		tp := bridge.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		out := Partition{PartitionStatus: p}
		if old, ok := v.seen[tp]; ok {
			if old.epoch != p.Epoch {
				v.epochs++
				v.lastEpoch = tp.String()
			}
			// Without an answer from Kafka, no progress does not mean that the partition is quiet.
			if (p.Next > old.next || p.Next == old.next && p.Lag >= 0) && seconds > 0 {
				rate := float64(p.Next-old.next) / seconds
				out.Rate = &rate
			}
		}
		waiting := v.seen[tp].backlog
		if p.Next < v.seen[tp].next { // After a failover, or in a re-created topic, the old offsets mean nothing.
			waiting = nil
		}
		waiting = waiting.observe(p, now)
		out.behind = waiting.age(now)
		seen[tp] = seenPartition{p.Epoch, p.Next, waiting}
		v.partitions = append(v.partitions, out)
	}
	for i := range status.Nodes {
		status.Nodes[i].Partitions = nil
	}
	v.at, v.cluster, v.seen = now, status, seen
	inKafka := v.KafkaTopics()
	v.topics = withUnstarted(sumByTopic(v.partitions), inKafka, v.Mappings)
	broken := brokenTopics(status.Nodes)
	var progress []health.Progress
	for i := range v.topics {
		t := &v.topics[i]
		source, definition := sourceOf(v.Mappings, t.Topic)
		t.Mapping = definition
		if definition != "" && v.HidesFields != nil && v.HidesFields(t.Topic) {
			t.Mapping = source + ":…"
		}
		t.isRead = t.Mapping != "" || inKafka == nil || inKafka[t.Topic].Exposed
		t.isBroken = broken[t.Topic] || t.isRead && t.UnknownLag > 0
		if t.Mapping == "" && t.isRead {
			progress = append(progress, t.progress())
		}
	}
	v.ranking.observe(v.topics, now)
	slices.SortStableFunc(v.topics, func(a, b Topic) int {
		return cmp.Or(cmp.Compare(b.severity(), a.severity()), cmp.Compare(v.ranking.scores[b.Topic], v.ranking.scores[a.Topic]))
	})
	v.health, v.ingest = health.Diagnose(status, progress), sumUp(progress)
	v.ingest.IsKafkaUnknown = inKafka == nil
	v.durations = v.clock.observe(status, v.health.Problems, now)
}

// status returns the topics whose names contain text. The order is by lag, by rate or else by name.
func (v *View) status(text, order string) Status {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := Status{
		Now: v.at.UnixMilli(), Cluster: v.cluster, Health: v.health, Ingest: v.ingest, Durations: v.durations,
		Topics:     Topics{All: len(v.topics), Shown: v.topics[:min(len(v.topics), maxTopics)]},
		Partitions: Partitions{All: len(v.partitions), LargestLag: -1, Epochs: v.epochs, LastEpoch: v.lastEpoch},
	}
	for _, t := range v.topics {
		switch {
		case t.Mapping != "":
			out.Topics.Mappings++
			out.Partitions.Mapped += t.Partitions
		case !t.isRead:
			out.Partitions.Unread += t.Partitions
		}
	}
	found := make([]Partition, 0, len(v.partitions))
	for _, p := range v.partitions {
		out.Partitions.LargestLag = max(out.Partitions.LargestLag, p.Lag)
		if containsFold(p.Topic, text) {
			found = append(found, p)
		}
	}
	switch order {
	case "lag":
		slices.SortStableFunc(found, func(a, b Partition) int { return cmp.Compare(b.Lag, a.Lag) })
	case "rate":
		rate := func(p Partition) float64 {
			if p.Rate == nil {
				return -1
			}
			return *p.Rate
		}
		slices.SortStableFunc(found, func(a, b Partition) int { return cmp.Compare(rate(b), rate(a)) })
	}
	out.Partitions.Found = len(found)
	out.Partitions.Shown = found[:min(len(found), maxPartitions)]
	return out
}

// bestPartitions returns each partition once, by name. It takes the coordinator's status, because
// only the coordinator knows the lag, or else that of the node that is furthest ahead.
func bestPartitions(nodes []bridge.NodeStatus) []bridge.PartitionStatus {
	best := map[bridge.TopicPartition]bridge.PartitionStatus{}
	for _, n := range nodes {
		for _, p := range n.Partitions {
			tp := bridge.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			old, there := best[tp]
			newer := p.Epoch > old.Epoch || p.Epoch == old.Epoch && p.Seqno > old.Seqno
			hasLag, oldHasLag := p.Lag >= 0, old.Lag >= 0
			isBetter := hasLag && !oldHasLag || hasLag == oldHasLag && newer
			if !there || isBetter {
				best[tp] = p
			}
		}
	}
	out := make([]bridge.PartitionStatus, 0, len(best))
	for _, p := range best {
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b bridge.PartitionStatus) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}
