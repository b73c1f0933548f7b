package node

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cmd/internal/console"
)

// The console asks repeatedly and shows only some of the partitions. So it gets those, and a
// summary of all. The whole status of ten thousand partitions would be megabytes.

// ConsoleStatus is the answer to GET /status?view=console. Its nodes have no partitions.
type ConsoleStatus struct {
	Now int64 `json:"now"` // when the cluster was asked, in unix milliseconds; needed for rates
	ClusterStatus
	Partitions ConsolePartitions `json:"partitions"`
	Topics     console.Topics    `json:"topics"`
}

// ConsolePartitions are the partitions of the cluster, each once.
type ConsolePartitions struct {
	All        int    `json:"all"`
	Found      int    `json:"found"` // whose topic contains the text
	LargestLag int64  `json:"largest_lag"`
	Epochs     int64  `json:"epochs"`               // new epochs seen so far; compare two answers
	LastEpoch  string `json:"last_epoch,omitempty"` // the partition with the latest new epoch

	Shown []ConsolePartition `json:"shown"` // the first of those found
}

// ConsolePartition is a partition with its progress in offsets per second. Rate is null while it is
// not known.
type ConsolePartition struct {
	bridge.PartitionStatus
	Rate *float64 `json:"rate"`
}

const (
	consoleShown = 200
	// consoleEvery is how often the cluster is asked, however many consoles are open.
	consoleEvery = time.Second
)

// consoleView is the state of the cluster for the consoles. Any goroutine may use it.
type consoleView struct {
	mu         sync.Mutex
	at         time.Time
	cluster    ClusterStatus
	partitions []ConsolePartition // by name
	seen       map[bridge.TopicPartition]seenPartition
	epochs     int64
	lastEpoch  string
}

// seenPartition is where a partition was the last time.
type seenPartition struct {
	epoch bridge.Epoch
	next  bridge.Offset
}

// consoleStatus answers GET /status?view=console&topic=&order=.
func (n *Node) consoleStatus(w http.ResponseWriter, r *http.Request, view *consoleView) {
	view.refresh(r.Context(), n.ClusterStatus)
	w.Header().Set("Cache-Control", "no-store")
	status := view.status(r.URL.Query().Get("topic"), r.URL.Query().Get("order"))
	for _, m := range n.cfg.Mappings {
		if i := slices.IndexFunc(status.Topics.Shown, func(t console.Topic) bool { return t.Topic == m.Name }); i >= 0 {
			status.Topics.Shown[i].Mapping = m.Source + ":" + m.Template()
		}
	}
	writeJSON(w, status)
}

// refresh asks the cluster, unless that was done a moment ago.
func (v *consoleView) refresh(ctx context.Context, ask func(context.Context) ClusterStatus) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Since(v.at) < consoleEvery*9/10 { // a console's requests are not exactly regular
		return
	}
	// The next request may use the answer, and ask has its own time limit.
	status := ask(context.WithoutCancel(ctx))
	v.update(status, time.Now())
}

// update computes what the consoles show from a cluster's status. The caller holds the mutex.
func (v *consoleView) update(status ClusterStatus, now time.Time) {
	best := bestPartitions(status.Nodes)
	seconds := now.Sub(v.at).Seconds()
	seen := make(map[bridge.TopicPartition]seenPartition, len(best))
	v.partitions = v.partitions[:0]
	for _, p := range best {
		tp := bridge.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		out := ConsolePartition{PartitionStatus: p}
		if old, ok := v.seen[tp]; ok {
			if old.epoch != p.Epoch {
				v.epochs++
				v.lastEpoch = tp.String()
			}
			if p.Next >= old.next && seconds > 0 {
				rate := float64(p.Next-old.next) / seconds
				out.Rate = &rate
			}
		}
		seen[tp] = seenPartition{p.Epoch, p.Next}
		v.partitions = append(v.partitions, out)
	}
	for i := range status.Nodes {
		status.Nodes[i].Partitions = nil
	}
	v.at, v.cluster, v.seen = now, status, seen
}

// status returns the topics whose names contain text. The order is by lag, by rate or else by name.
func (v *consoleView) status(text, order string) ConsoleStatus {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := ConsoleStatus{Now: v.at.UnixMilli(), ClusterStatus: v.cluster, Topics: console.Topics{Shown: []console.Topic{}}, Partitions: ConsolePartitions{All: len(v.partitions), Epochs: v.epochs, LastEpoch: v.lastEpoch}}
	found := make([]ConsolePartition, 0, len(v.partitions))
	for _, p := range v.partitions {
		out.Topics.Add(p.Topic, p.Lag, p.Rate)
		out.Partitions.LargestLag = max(out.Partitions.LargestLag, p.Lag)
		if strings.Contains(p.Topic, text) {
			found = append(found, p)
		}
	}
	switch order {
	case "lag":
		slices.SortStableFunc(found, func(a, b ConsolePartition) int { return cmp.Compare(b.Lag, a.Lag) })
	case "rate":
		rate := func(p ConsolePartition) float64 {
			if p.Rate == nil {
				return -1
			}
			return *p.Rate
		}
		slices.SortStableFunc(found, func(a, b ConsolePartition) int { return cmp.Compare(rate(b), rate(a)) })
	}
	out.Partitions.Found = len(found)
	out.Partitions.Shown = found[:min(len(found), consoleShown)]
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
			if !there || p.Lag >= 0 && (old.Lag < 0 || newer) || old.Lag < 0 && newer {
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
