package jstest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const replyRounds = 300

// BenchmarkReplyTime reports the median reply time of a quick request behind unanswered ones. Run it with
// -benchtime 1x.
func BenchmarkReplyTime(b *testing.B) {
	dir := install(b)
	script, err := os.ReadFile("testdata/reply-time.js")
	if err != nil {
		b.Fatal(err)
	}
	write(b, filepath.Join(dir, "reply-time.js"), string(script))
	brokers := kafkatest.Fake(b).Brokers()
	createTopic(b, brokers, "commands", "delete")
	createTopic(b, brokers, "replies", "compact,delete")
	// The requests come back to back, so the session's rate limits would decide their times.
	unlimited := []string{"TIDEWIRE_MAX_SESSION_PUBLISHES_PER_SECOND=0", "TIDEWIRE_MAX_FRAMES_PER_SECOND=0"}
	node := nodetest.Addresses(nodetest.Start(b, 1, brokers, "commands,replies", unlimited...))[0]
	slowRequests := answerQuickRequests(b, brokers)
	for _, unanswered := range []int{0, 200, 900} {
		b.Run(fmt.Sprint("go/behind=", unanswered), func(b *testing.B) {
			b.ReportMetric(goReplyTime(b, node, unanswered, slowRequests).Seconds()*1000, "p50-ms")
		})
	}
	for _, unanswered := range []int{0, 200, 900} {
		b.Run(fmt.Sprint("js/behind=", unanswered), func(b *testing.B) {
			printed := run(b, dir, "node", "reply-time.js", node, strconv.Itoa(unanswered), strconv.Itoa(replyRounds))
			ms, err := strconv.ParseFloat(strings.TrimSpace(printed), 64)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(ms, "p50-ms")
		})
	}
}

func goReplyTime(b *testing.B, node string, unanswered int, slowRequests func() int64) time.Duration {
	client, err := tidewire.New(tidewire.Config{Nodes: []string{node}, Replies: "/replies/app"})
	if err != nil {
		b.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer client.Close()
	m := tidewire.Message{Value: tidewire.JSON(1)}
	before := slowRequests()
	for i := range unanswered {
		running.Go(func() { client.Request(context.Background(), fmt.Sprint("/commands/slow", i), m) })
	}
	for began := time.Now(); slowRequests()-before < int64(unanswered); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > waitTime {
			b.Fatal("the slow requests do not reach Kafka")
		}
	}
	var times []time.Duration
	for range replyRounds {
		began := time.Now()
		if _, err := client.Request(b.Context(), "/commands/quick", m); err != nil {
			b.Fatal(err)
		}
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// answerQuickRequests plays a backend that answers only the key quick. The result counts the other requests.
func answerQuickRequests(b *testing.B, brokers []string) func() int64 {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("commands"), kgo.ProducerLinger(0))
	if err != nil {
		b.Fatal(err)
	}
	var running sync.WaitGroup
	b.Cleanup(func() {
		running.Wait()
		client.Close()
	})
	ctx := b.Context()
	var slow atomic.Int64
	answer := func(request *kgo.Record) {
		if string(request.Key) != "quick" {
			slow.Add(1)
			return
		}
		i := slices.IndexFunc(request.Headers, func(h kgo.RecordHeader) bool { return h.Key == bridge.HeaderMid })
		client.Produce(ctx, &kgo.Record{Topic: "replies", Key: append([]byte("app/"), request.Headers[i].Value...), Value: []byte("1")}, nil)
	}
	running.Go(func() {
		for ctx.Err() == nil {
			client.PollFetches(ctx).EachRecord(answer)
		}
	})
	return slow.Load
}
