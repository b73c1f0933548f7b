package node

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// This file combines a loss of power on all voters with a failover, a seek and requests.

// isUnsynced reports whether every voter has a record with this value among its unsynced entries.
func (c *aCluster) isUnsynced(value string) bool {
	synctest.Wait()
	for i := range c.nodes {
		found := false
		for name := range c.unsyncedFiles(i) {
			b, _ := os.ReadFile(name)
			found = found || bytes.Contains(b, []byte(value))
		}
		if !found {
			return false
		}
	}
	return true
}

// blackout cuts the power of all voters at once. The test fails unless each of them loses the records with these values.
func (c *aCluster) blackout(values ...string) {
	c.t.Helper()
	for _, a := range c.nodes {
		a.proc.Kill()
	}
	for i := range c.nodes {
		c.kill(i)
	}
	for _, value := range values {
		if !c.isUnsynced(value) {
			c.t.Fatalf("the power cut does not lose the record %s", value)
		}
	}
	for i := range c.nodes {
		c.losePageCache(i, 0)
	}
}

func (c *aCluster) startAllWith(k *aKafka) {
	for i := range c.nodes {
		c.restartWith(i, k)
	}
}

// aBlackoutTest has three voters, and subscribers that resume from different positions. It writes records only on
// demand, so that a test knows which offsets Kafka has at each step.
type aBlackoutTest struct {
	*aCluster
	fake     *kafkatest.FakeCluster
	producer *kafkatest.Producer
	written  int
	// behind goes offline before the test's first step. ahead goes offline with the power cut, so it keeps positions
	// that the voters have lost. Both return in finish.
	online, behind, ahead *intermittentWatcher
}

const blackoutPartitions = 3

func inBlackoutTest(t *testing.T, f func(b *aBlackoutTest)) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		b := &aBlackoutTest{fake: kafkatest.Fake(t, kfake.ClusterID("first"), kfake.SeedTopics(blackoutPartitions, "t"))}
		b.aCluster = startCluster(t, &aKafka{brokers: b.fake.Brokers()}, 3, "t", nil)
		b.producer = kafkatest.NewManualProducer(t, b.kafka.brokers)
		b.online, b.behind, b.ahead = b.subscribe(0), b.subscribe(1), b.subscribe(2)
		time.Sleep(5 * time.Second) // until the leaderships have settled
		b.write("old", 40)
		b.behind.goOffline()
		b.write("old", 20)
		f(b)
	})
}

func (b *aBlackoutTest) subscribe(node int) *intermittentWatcher {
	w := new(intermittentWatcher)
	w.watcher = watch(b.t, "/t/*", 0, func(attempt int) string {
		for w.isOffline.Load() && b.t.Context().Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
		return b.addr(node + attempt)
	})
	return w
}

// write appends n records to each partition, at a steady pace. No two records have the same value.
func (b *aBlackoutTest) write(word string, n int) {
	for range n {
		var records []*kafkatest.Record
		for partition := range int32(blackoutPartitions) {
			b.written++
			records = append(records, &kafkatest.Record{Topic: "t", Partition: partition, Key: []byte("k"), Value: fmt.Appendf(nil, `"%s %d"`, word, b.written)})
		}
		b.producer.Produce(records...)
		time.Sleep(30 * time.Millisecond)
	}
}

// cutPower cuts the power as soon as that loses the newest delivered record of every partition.
func (b *aBlackoutTest) cutPower() {
	b.t.Helper()
	var newest []string
	eventually(b.t, "delivered records that are not synced", func() bool {
		synctest.Wait()
		records, _ := b.ahead.snapshot()
		newest = nil
		for _, list := range records {
			if value := list[len(list)-1].text; b.isUnsynced(value) {
				newest = append(newest, value)
			}
		}
		if len(newest) < blackoutPartitions {
			b.write("unsynced", 1)
		}
		return len(newest) == blackoutPartitions
	})
	b.ahead.isOffline.Store(true)
	b.blackout(newest...)
}

// finish lets the cluster assign positions to new records, and only then lets the offline subscribers resume. It waits
// until all subscribers are up to date, and checks that no position stands for two records. It returns the subscribers,
// and a new one that has asked for the history.
func (b *aBlackoutTest) finish() (subscribers map[string]*watcher, late *watcher) {
	b.t.Helper()
	b.waitReady()
	b.write("final", 20)
	b.waitIngested("t")
	b.behind.isOffline.Store(false)
	b.ahead.isOffline.Store(false)
	late = watch(b.t, "/t/*", -1, b.addr)
	all, _ := expected(b.t, b.kafka, "t", nil)
	watchers := []*watcher{b.online.watcher, b.behind.watcher, b.ahead.watcher, late}
	for i, w := range watchers {
		eventually(b.t, fmt.Sprintf("subscriber %d to have the last records", i), func() bool {
			records, _ := w.snapshot()
			for partition, values := range all {
				if have := records[partition]; len(have) == 0 || have[len(have)-1].text != values[len(values)-1] {
					return false
				}
			}
			return true
		})
		if problems := w.problemList(); len(problems) > 0 {
			b.t.Errorf("subscriber %d: %v", i, problems)
		}
	}
	samePositions(b.t, watchers...)
	if !b.hasRecovered.Load() {
		b.t.Error("the log has no recovery")
	}
	return map[string]*watcher{"online": b.online.watcher, "behind": b.behind.watcher, "ahead": b.ahead.watcher}, late
}

// gapReasons returns the distinct reasons of a subscriber's gaps, sorted.
func (w *watcher) gapReasons() (reasons []string) {
	for _, f := range w.gapList() {
		reasons = append(reasons, f.Gap+f.Reason)
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

// loseKafka replaces Kafka with a mirror that lacks the last lag records of each partition. The mirror began late, so
// its offsets differ. The producer has switched to it when loseKafka returns.
func (b *aBlackoutTest) loseKafka(lag int) {
	const skipped = 7
	records := kafkatest.ReadCommitted(b.t, b.kafka.brokers, "t")
	b.fake.Close()
	b.kafka = (&failoverStorm{failoverRun: &failoverRun{aCluster: b.aCluster}}).startMirror()
	b.kafka.create(b.t, "t", blackoutPartitions, nil)
	b.producer = kafkatest.NewManualProducer(b.t, b.kafka.brokers)
	var copies []*kafkatest.Record
	for _, r := range records {
		if r.Offset >= skipped && r.Offset < int64(len(records)/blackoutPartitions-lag) {
			copies = append(copies, &kafkatest.Record{Topic: "t", Partition: r.Partition, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp})
		}
	}
	b.producer.Produce(copies...)
	b.write("switched", 20)
}

// failOver follows the runbook in docs/failover.md. The flags accept that the mirror began late.
func (b *aBlackoutTest) failOver() {
	b.t.Helper()
	b.startAllWith(b.kafka)
	b.nodes[0].awaitRefusal(b.t, "mirror")
	began := time.Now()
	if err := b.nodes[0].change("/admin/failover", admin.KafkaChange{To: "mirror", Force: true, SkipSurplus: true}); err != nil {
		b.t.Fatalf("the failover: %v", err)
	}
	b.t.Logf("the failover took %v", time.Since(began))
}

// checkFailover checks that each subscriber was told of the failover, and has every record of the mirror. Only
// mirrored records may come twice.
func (b *aBlackoutTest) checkFailover() {
	b.t.Helper()
	subscribers, _ := b.finish()
	for name, w := range subscribers {
		received, duplicates := map[string]int{}, 0
		for _, text := range w.texts() {
			received[text]++
		}
		for _, r := range kafkatest.ReadCommitted(b.t, b.kafka.brokers, "t") {
			text := strings.Trim(string(r.Value), `"`)
			n := received[text]
			duplicates += max(0, n-1)
			if n == 0 || n > 2 || n == 2 && (strings.HasPrefix(text, "switched") || strings.HasPrefix(text, "final")) {
				b.t.Errorf("subscriber %q has the record %q %d times", name, text, n)
			}
		}
		b.t.Logf("subscriber %q: %d duplicates, gaps %v", name, duplicates, w.gapReasons())
		if !w.hasGap(bridge.ReasonFailover) {
			b.t.Errorf("subscriber %q was not told of the failover: %+v", name, w.gapList())
		}
	}
}

// The site loses power and its Kafka never returns, so the voters cannot read the lost records again.
func TestFailoverAfterAPowerCut(t *testing.T) {
	for name, lag := range map[string]int{"the mirror has the lost records": 0, "the mirror lags": 18} {
		t.Run(name, func(t *testing.T) {
			inBlackoutTest(t, func(b *aBlackoutTest) {
				b.cutPower()
				b.write("unread", 3)
				b.loseKafka(lag)
				b.failOver()
				b.checkFailover()
			})
		})
	}
}

// The voters lose the first records of the mirror, and must read them again at the mirror's offsets.
func TestPowerCutAfterAFailover(t *testing.T) {
	inBlackoutTest(t, func(b *aBlackoutTest) {
		b.loseKafka(5)
		b.failOver()
		eventually(b.t, "the mirror's records", func() bool {
			return slices.Contains(b.ahead.texts(), fmt.Sprint("switched ", b.written))
		})
		b.cutPower()
		b.startAllWith(b.kafka)
		b.checkFailover()
	})
}

// backInTime returns the argument of a seek to an offset that every subscriber has passed, and that offset.
func (b *aBlackoutTest) backInTime() (to string, offset int) {
	const target = 20
	records := kafkatest.ReadCommitted(b.t, b.kafka.brokers, "t")
	return records[target].Timestamp.Add(-10 * time.Millisecond).Format(time.RFC3339Nano), target
}

func (b *aBlackoutTest) seek(to string) {
	b.t.Helper()
	began := time.Now()
	if err := b.nodes[0].change("/admin/seek", admin.KafkaChange{Topic: "t", To: to}); err != nil {
		b.t.Fatalf("the seek: %v", err)
	}
	b.t.Logf("the seek took %v", time.Since(began))
}

// checkSeek checks that each subscriber has the start of each partition, and after that exactly the records from the
// seek's offset on. The history must start at that offset too.
func (b *aBlackoutTest) checkSeek(offset int) {
	b.t.Helper()
	subscribers, late := b.finish()
	all, _ := expected(b.t, b.kafka, "t", nil)
	for name, w := range subscribers {
		records, _ := w.snapshot()
		for partition, values := range all {
			var have []string
			for _, r := range records[partition] {
				have = append(have, r.text)
			}
			before := min(max(0, len(have)-len(values[offset:])), len(values))
			if before == offset || !slices.Equal(have, slices.Concat(values[:before], values[offset:])) {
				b.t.Errorf("subscriber %q does not continue at %s in partition %d: %v", name, values[offset], partition, have)
			}
		}
		if reasons := w.gapReasons(); !slices.Equal(reasons, []string{bridge.ReasonSeek}) {
			b.t.Errorf("subscriber %q has the gaps %+v, want only the seek", name, w.gapList())
		}
	}
	history, n := expected(b.t, b.kafka, "t", func(r kafkatest.Record) bool { return r.Offset >= int64(offset) })
	compare(b.t, late, history, n)
}

// A confirmed seek must survive the loss of the records that follow it.
func TestPowerCutAfterASeek(t *testing.T) {
	cutAndCheck := func(b *aBlackoutTest, had, offset int) {
		eventually(b.t, "records after the seek", func() bool { return b.ahead.hasGap(bridge.ReasonSeek) && b.ahead.count() > had })
		b.cutPower()
		b.startAllWith(b.kafka)
		b.checkSeek(offset)
	}
	t.Run("back in time", func(t *testing.T) {
		inBlackoutTest(t, func(b *aBlackoutTest) {
			had := b.ahead.count()
			to, offset := b.backInTime()
			b.seek(to)
			cutAndCheck(b, had, offset)
		})
	})
	t.Run("past a backlog", func(t *testing.T) {
		inBlackoutTest(t, func(b *aBlackoutTest) {
			release := holdFetches(b.fake)
			b.write("backlog", 10)
			had, offset := b.ahead.count(), b.written/blackoutPartitions
			b.seek("latest")
			release()
			b.write("fresh", 2)
			cutAndCheck(b, had, offset)
		})
	})
}

// The operator seeks while Kafka is slow to answer fetches, so the voters have not read the lost records again yet.
func TestSeekAfterAPowerCut(t *testing.T) {
	for _, name := range []string{"back in time", "past a backlog"} {
		t.Run(name, func(t *testing.T) {
			inBlackoutTest(t, func(b *aBlackoutTest) {
				b.cutPower()
				b.write("backlog", 10)
				to, offset := "latest", b.written/blackoutPartitions
				if name == "back in time" {
					to, offset = b.backInTime()
				}
				b.online.isOffline.Store(true) // so that it does not redial during the minute that holdFetches takes
				release := holdFetches(b.fake)
				b.online.isOffline.Store(false)
				b.startAllWith(b.kafka)
				released := make(chan struct{})
				time.AfterFunc(8*time.Second, func() { release(); close(released) })
				defer func() { <-released }()
				time.Sleep(5 * time.Second) // until the groups have leaders
				b.seek(to)
				<-released
				b.checkSeek(offset)
			})
		})
	}
}

// The power fails while one request has its reply, one is acknowledged, and the acknowledgement of a third is on its
// way. The voters lose all three, and with them the message ids by which they deduplicate retries.
func TestRequestsSurviveAPowerCut(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "commands", 1, nil)
		k.create(t, "replies", 1, map[string]string{"cleanup.policy": "compact,delete"})
		c := startCluster(t, k, 3, "commands,replies", func(cfg *config.Config) {
			withTokens(cfg)
			openForPublishing(t, "commands")(cfg)
		})
		token := tokentest.HS256(tokenSecret, tokentest.Claims{
			"sub": "anna", "exp": time.Now().Add(time.Hour).Unix(),
			"tidewire": map[string]any{"sub": []string{"/replies/anna/*"}, "pub": []string{"/commands/*"}},
		})
		newApp := func(losesAnswers *atomic.Bool) *tidewire.Client {
			transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := simnet.DialContext(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return lossyConn{conn, losesAnswers}, nil
			}}
			app, err := tidewire.New(tidewire.Config{
				Nodes: []string{c.addr(0), c.addr(1), c.addr(2)}, InOrder: true, BackoffMax: time.Second,
				Token: token, Replies: "/replies/anna", HTTPClient: &http.Client{Transport: transport},
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { app.Close() })
			return app
		}
		// request starts a request, and returns a function that waits for its reply.
		request := func(app *tidewire.Client, mid string) (await func() tidewire.Position) {
			var reply *tidewire.Record
			done := make(chan error, 1)
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), waitTime)
				defer cancel()
				var err error
				reply, err = app.Request(ctx, "/commands/7", tidewire.Message{Mid: mid, Value: tidewire.JSON("do " + mid)})
				done <- err
			}()
			time.Sleep(20 * time.Millisecond) // until Kafka has it
			return func() tidewire.Position {
				t.Helper()
				if err := <-done; err != nil || string(reply.Data) != `"done `+mid+`"` {
					t.Fatalf("the request %q: %+v, %v", mid, reply, err)
				}
				return reply.Position
			}
		}
		backend := kafkatest.NewProducer(t, k.brokers)
		answer := func(mid string) {
			backend.Produce(&kafkatest.Record{Topic: "replies", Key: []byte("anna/" + mid), Value: []byte(`"done ` + mid + `"`)})
		}

		var losesAnswers atomic.Bool
		app, unlucky := newApp(new(atomic.Bool)), newApp(&losesAnswers)
		time.Sleep(5 * time.Second) // until the leaderships have settled
		// A client's first request waits until it knows that it can read replies.
		for mid, app := range map[string]*tidewire.Client{"first": app, "second": unlucky} {
			await := request(app, mid)
			time.Sleep(time.Second)
			answer(mid)
			await()
		}
		eventually(t, "the voters to sync", func() bool { return len(c.unsyncedFiles(0))+len(c.unsyncedFiles(1))+len(c.unsyncedFiles(2)) == 0 })

		answered := request(app, "answered")
		answer("answered")
		position := answered()
		acknowledged := request(app, "acknowledged")
		losesAnswers.Store(true)
		unacknowledged := request(unlucky, "unacknowledged")
		c.blackout(`"do answered"`, `"done answered"`, `"do acknowledged"`, `"do unacknowledged"`)
		losesAnswers.Store(false)

		answer("acknowledged")
		c.startAllWith(k)
		// An app that has crashed before it could store the reply makes the same request again.
		if again := request(newApp(new(atomic.Bool)), "answered")(); again != position {
			t.Errorf("the reply had the position %v, and now has %v", position, again)
		}
		acknowledged()
		// Without a reply, these apps must publish again.
		retried := request(newApp(new(atomic.Bool)), "unacknowledged")
		time.Sleep(recoveryTime)
		answer("unacknowledged")
		unacknowledged()
		retried()

		copies := countValues(kafkatest.ReadCommitted(t, k.brokers, "commands"))
		for _, mid := range []string{"answered", "acknowledged", "unacknowledged"} {
			if n := copies[`"do `+mid+`"`]; n != 1 {
				t.Errorf("Kafka has the request %q %d times", mid, n)
			}
		}
		if !c.hasRecovered.Load() {
			t.Error("the log has no recovery")
		}
	})
}
