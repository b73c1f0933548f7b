package phonetest

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const (
	roundTrip   = 80 * time.Millisecond
	loneCount   = 5
	uploadCount = 160
)

// TestUpload publishes a track to one key through a link with a round trip of 80 ms. It checks what Kafka has, and
// only prints the times, because they depend on the machine's load.
func TestUpload(t *testing.T) {
	t.Parallel()
	all := languages(t)
	brokers := kafkatest.Fake(t).Brokers()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "tracks", 1, 1, nil); err != nil {
		t.Fatal(err)
	}
	node := nodetest.Start(t, 1, brokers, "tracks")[0]
	link := tcpproxy.Start(t, tcpproxy.Config{To: node.Client, ToServer: delayOneWay, ToClient: delayOneWay})
	address := "ws://" + link.Addr() + "/ws"
	inGo := &track{key: "go", publish: publishWithGo(t, address)}
	inGo.measure(t, brokers, "go")
	for _, l := range all {
		a := startApp(t, l)
		for _, kind := range []string{"without", "with"} {
			options := object{"nodes": []string{address}, "backoff_ms": 200}
			if kind == "with" {
				options["store"], options["store_bytes"] = t.TempDir(), storeBytes
			}
			a.do("client", "", "", options)
			track := &track{key: fmt.Sprint(l, "-", kind), publish: a.publishPoint}
			track.measure(t, brokers, fmt.Sprint(l, " ", kind, " a store"))
			a.do("close", "", "", nil)
		}
	}
}

// A track is a key to which a client publishes numbered points.
type track struct {
	key     string
	points  []string
	publish pointPublisher
}

// A pointPublisher begins a publish. Its result waits for the acknowledgement, and returns when that came.
type pointPublisher func(subject, point string) (await func() time.Time)

func (a *app) publishPoint(subject, point string) func() time.Time {
	a.tell("pub", point, subject, object{"text": point})
	return func() time.Time { return a.await(point, "acked").readAt }
}

func publishWithGo(t *testing.T, address string) pointPublisher {
	client, err := tidewire.New(tidewire.Config{Nodes: []string{address}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return func(subject, point string) func() time.Time {
		pending, err := client.PublishAsync(subject, tidewire.Message{Value: tidewire.Text(point)})
		if err != nil {
			t.Fatal(err)
		}
		return func() time.Time {
			if _, err := pending.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
			return time.Now()
		}
	}
}

// measure times lone publishes and an upload, and checks what Kafka has.
func (tr *track) measure(t *testing.T, brokers []string, client string) {
	tr.upload(1) // The first publish also waits for the connection.
	var lone []time.Duration
	for range loneCount {
		lone = append(lone, tr.upload(1))
	}
	slices.Sort(lone)
	median, took := lone[loneCount/2], tr.upload(uploadCount)
	t.Logf("FIGURE %s at 80 ms: %d publishes to one key take %.2f s, %.3f of as many lone ones of %d ms",
		client, uploadCount, took.Seconds(), took.Seconds()/(uploadCount*median.Seconds()), median.Milliseconds())
	tr.check(t, brokers)
}

// upload publishes points without waiting for answers, and returns the time until the last one was acknowledged.
func (tr *track) upload(count int) time.Duration {
	begun := time.Now()
	var answers []func() time.Time
	for range count {
		point := fmt.Sprint(tr.key, "-", len(tr.points))
		tr.points = append(tr.points, point)
		answers = append(answers, tr.publish("/tracks/"+tr.key, point))
	}
	var took time.Duration
	for _, await := range slices.Backward(answers) {
		took = max(took, await().Sub(begun))
	}
	return took
}

func (tr *track) check(t *testing.T, brokers []string) {
	var written []string
	for _, r := range kafkatest.ReadCommitted(t, brokers, "tracks") {
		if string(r.Key) == tr.key {
			written = append(written, string(r.Value))
		}
	}
	if !slices.Equal(written, tr.points) {
		t.Errorf("Kafka has %v, want each of the %d points once and in order", written, len(tr.points))
	}
}

// delayOneWay copies each packet half a round trip later, without a limit on the rate.
func delayOneWay(to io.Writer, from io.Reader) {
	type packet struct {
		due  time.Time
		data []byte
	}
	packets := make(chan packet, 1024)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer close(packets)
	writer.Go(func() {
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // The other direction notices a broken connection, and closes both.
		}
	})
	for buffer := make([]byte, 32<<10); ; {
		size, err := from.Read(buffer)
		if err != nil {
			return
		}
		packets <- packet{time.Now().Add(roundTrip / 2), bytes.Clone(buffer[:size])}
	}
}
