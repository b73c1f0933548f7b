package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A replayCrowd is the part of a storm whose clients share their reads from Kafka. Again and again, several of them ask one
// node for an archive that no cache has. Some stall in the middle, and whoever loses its connection resumes at another node.
// Each must get exactly its subject's records, in order.
type replayCrowd struct {
	// Set before the first round.
	t       *testing.T
	rng     *rand.Rand
	addrs   []string
	mayLose bool // The cluster may forget its positions, so a client may be told of a gap.
	// login authenticates a connection to a node as one of the crowd's clients, and returns the judge of what it then gets
	// from that team's archive. Without tokens it is nil.
	login func(ctx context.Context, w *wire, node, client int, team string) (judge func(allowed bool, what string), ok bool)

	fetches, subscribed, complete, stalls, refused atomic.Int64
}

const (
	archiveTopic   = "archive"
	archiveRecords = 420
	// archiveFetches is how many fetches a client would need alone.
	archiveFetches = 4
	// crowdCacheTTL makes the storm's other clients resume from Kafka too.
	crowdCacheTTL = 2 * time.Second
	crowdClients  = 10
	// maxInTransit is more bytes than a connection of simnet buffers, together with a record.
	maxInTransit = 1<<20 + 64<<10
)

// archiveKey returns the key of a record: one of two teams, and one of seven tickets.
func archiveKey(n int) string { return fmt.Sprintf("%d/%d", 1+n%2, n%7) }

// newReplayCrowd writes the archive, which the cluster must have begun to read. A team's half does not fit into a
// connection's buffer, so a stall reaches the replay.
func newReplayCrowd(t *testing.T, fake *kafkatest.FakeCluster, seed uint64, addrs []string) *replayCrowd {
	c := &replayCrowd{t: t, rng: rand.New(rand.NewPCG(seed, 7)), addrs: addrs}
	var records []*kafkatest.Record
	for n := range archiveRecords {
		padding := ""
		if n%3 == 0 {
			padding = strings.Repeat("x", 24_000)
		}
		records = append(records, &kafkatest.Record{Topic: archiveTopic, Key: []byte(archiveKey(n)), Value: fmt.Appendf(nil, `[%d,"%s"]`, n, padding)})
	}
	kafkatest.NewManualProducer(t, fake.Brokers(), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(100_000)).Produce(records...)
	id := fake.TopicInfo(archiveTopic).TopicID
	fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		for _, topic := range r.(*kmsg.FetchRequest).Topics {
			if topic.TopicID == id && topic.Partitions[0].FetchOffset < archiveRecords && c.subscribed.Load() > 0 {
				c.fetches.Add(1)
			}
		}
		return nil, nil, false
	})
	return c
}

// start sends crowds until finish is called. Call that when the faults are over. It waits for one more crowd, and checks that
// the crowds have shared their fetches.
func (c *replayCrowd) start() (finish func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var rounds sync.WaitGroup
	rounds.Go(func() {
		for mono.Sleep(ctx, 2*crowdCacheTTL) == nil {
			c.round()
		}
	})
	return func() {
		cancel()
		rounds.Wait()
		time.Sleep(2 * crowdCacheTTL) // A node that has just started may have read the archive again.
		c.round()
		c.t.Logf("the archive: %d fetches for %d subscriptions; %d complete, %d refused, %d stalls",
			c.fetches.Load(), c.subscribed.Load(), c.complete.Load(), c.refused.Load(), c.stalls.Load())
		if c.fetches.Load() == 0 || c.fetches.Load() > c.subscribed.Load()*archiveFetches/2 || c.complete.Load() == 0 || c.stalls.Load() == 0 {
			c.t.Error("want complete replays, stalls, and at most half of the fetches that the clients would need alone")
		}
	}
}

// An archiveReader is one client of a crowd.
type archiveReader struct {
	number        int
	team, subject string
	want          []int    // the records that it still lacks
	at            []uint64 // its position
	stallAfter    int      // records; 0: it does not stall
	stall         time.Duration
}

func (c *replayCrowd) round() {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	node := c.rng.IntN(len(c.addrs))
	var clients sync.WaitGroup
	for i := range crowdClients {
		r := &archiveReader{number: i, team: fmt.Sprint(1 + c.rng.IntN(2)), at: []uint64{0, 0, 0}}
		key := fmt.Sprintf("%s/%d", r.team, c.rng.IntN(7))
		if i < 2 {
			key, r.stallAfter, r.stall = r.team+"/*", 1+c.rng.IntN(20), time.Duration(300+c.rng.IntN(7000))*time.Millisecond
		}
		r.subject = "/" + archiveTopic + "/" + key
		for n := range archiveRecords {
			if strings.HasPrefix(archiveKey(n), strings.TrimSuffix(key, "*")) {
				r.want = append(r.want, n)
			}
		}
		delay := time.Duration(c.rng.IntN(20)) * time.Millisecond
		clients.Go(func() {
			time.Sleep(delay)
			for next := node; !c.visit(ctx, r, next%len(c.addrs)); next++ {
				if mono.Sleep(ctx, 500*time.Millisecond) != nil {
					c.t.Errorf("after two minutes, the reader of %s still lacks %d records", r.subject, len(r.want))
					return
				}
			}
		})
	}
	clients.Wait()
}

// visit reads from one node. It reports whether the reader is done, and otherwise the reader resumes elsewhere.
func (c *replayCrowd) visit(ctx context.Context, r *archiveReader, node int) (isDone bool) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	w, err := dialWire(ctx, c.addrs[node])
	if err != nil {
		return false
	}
	defer w.close()
	judge, ok := func(bool, string) {}, true
	if c.login != nil {
		judge, ok = c.login(ctx, w, node, r.number, r.team)
	}
	if !ok || w.send(ctx, map[string]any{"op": "sub", "subject": r.subject, "resume": [][]uint64{r.at}}) != nil {
		return false
	}
	inTransit := 0 // The node may have sent this many of the next bytes during the stall, so it is unknown when.
	for {
		f, err := w.next(ctx)
		if err != nil {
			return false
		}
		isRefusal := (f.Code == "forbidden" || f.Reason == "forbidden") && f.RetryMS == 0
		if inTransit <= 0 && (isRefusal || f.Op == "subbed" || f.Op == "msg") {
			judge(!isRefusal, f.Op+" of "+r.subject)
		}
		inTransit -= len(f.Data)
		switch {
		case isRefusal:
			c.refused.Add(1)
			return true
		case f.Op == "gap" || f.Op == "subbed" && f.Gap != "":
			if !c.mayLose {
				c.t.Errorf("the reader of %s at %v got %+v", r.subject, r.at, f)
			}
			return true
		case f.Op == "subbed":
			c.subscribed.Add(1)
		case f.Op == "error", f.Op == "unsubbed":
			return false
		case f.Op == "live":
			c.complete.Add(1)
			if len(r.want) > 0 {
				c.t.Errorf("the reader of %s is live at %v, and lacks %d records", r.subject, r.at, len(r.want))
			}
			return true
		case f.Op == "msg":
			if !r.take(f) {
				c.t.Errorf("after %v, the reader of %s got %s at %v with %.12s, and lacks %d records", r.at, r.subject, f.Subject, f.Pos, f.Data, len(r.want))
				return true
			}
			r.stallAfter--
			if r.stallAfter == 0 {
				c.stalls.Add(1)
				time.Sleep(r.stall)
				inTransit = maxInTransit
			}
		}
	}
}

// take reports whether a record is the next one that the reader lacks.
func (r *archiveReader) take(f *frame) bool {
	var value [1]int
	if json.Unmarshal(f.Data, &value) != nil || len(r.want) == 0 || value[0] != r.want[0] || f.Subject != "/"+archiveTopic+"/"+archiveKey(value[0]) {
		return false
	}
	r.want, r.at = r.want[1:], f.Pos
	return true
}
