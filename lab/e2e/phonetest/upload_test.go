package phonetest

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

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
	for _, l := range all {
		a := startApp(t, l)
		for _, kind := range []string{"without", "with"} {
			options := object{"nodes": []string{"ws://" + link.Addr() + "/ws"}, "backoff_ms": 200}
			if kind == "with" {
				options["store"], options["store_bytes"] = t.TempDir(), storeBytes
			}
			a.do("client", "", "", options)
			track := &track{app: a, key: fmt.Sprint(l, "-", kind)}
			track.upload(1) // The first publish also waits for the connection.
			var lone []time.Duration
			for range loneCount {
				lone = append(lone, track.upload(1))
			}
			slices.Sort(lone)
			median, took := lone[loneCount/2], track.upload(uploadCount)
			a.do("close", "", "", nil)
			t.Logf("FIGURE %s %s a store at 80 ms: %d publishes to one key take %.2f s, %.3f of as many lone ones of %d ms",
				l, kind, uploadCount, took.Seconds(), took.Seconds()/(uploadCount*median.Seconds()), median.Milliseconds())
			track.check(t, brokers)
		}
	}
}

// A track is a key to which an app publishes numbered points.
type track struct {
	app    *app
	key    string
	points []string
}

// upload publishes points without waiting for answers, and returns the time until the last one was acknowledged.
func (tr *track) upload(count int) time.Duration {
	begun := time.Now()
	for range count {
		point := fmt.Sprint(tr.key, "-", len(tr.points))
		tr.points = append(tr.points, point)
		tr.app.tell("pub", point, "/tracks/"+tr.key, object{"text": point})
	}
	var took time.Duration
	for _, point := range slices.Backward(tr.points[len(tr.points)-count:]) {
		took = max(took, tr.app.await(point, "acked").readAt.Sub(begun))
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
