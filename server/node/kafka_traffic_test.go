package node

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A meter is a proxy before one listener of a broker. It counts what passes in both directions.
type meter struct {
	name  string
	proxy *tcpproxy.Proxy

	mu       sync.Mutex
	bytes    map[string]int // by kind of request, with the answers
	requests int
}

func startMeter(t *testing.T, name, to string) *meter {
	m := &meter{name: name, bytes: map[string]int{}}
	m.proxy = tcpproxy.Start(t, tcpproxy.Config{Dial: func() (net.Conn, error) {
		broker, err := net.Dial("tcp", to)
		if err != nil {
			return nil, err
		}
		return &meteredConn{Conn: broker, meter: m, kinds: map[[4]byte]string{}}, nil
	}})
	return m
}

// A meteredConn is a connection to a broker. The meter's lock guards its fields.
type meteredConn struct {
	net.Conn
	meter           *meter
	kinds           map[[4]byte]string // of the requests without a response, by correlation id
	request, answer []byte             // the frames that are still incomplete
}

func (c *meteredConn) Write(b []byte) (int, error) {
	c.count(&c.request, b, func(frame []byte) string {
		kind := kmsg.NameForKey(int16(binary.BigEndian.Uint16(frame)))
		c.kinds[[4]byte(frame[4:])] = kind
		c.meter.requests++
		return kind
	})
	return c.Conn.Write(b)
}

func (c *meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.count(&c.answer, b[:n], func(frame []byte) string {
		defer delete(c.kinds, [4]byte(frame))
		return c.kinds[[4]byte(frame)]
	})
	return n, err
}

// count appends b to the incomplete frame of one direction, and counts each frame that is then complete.
func (c *meteredConn) count(incomplete *[]byte, b []byte, kindOf func(frame []byte) string) {
	c.meter.mu.Lock()
	defer c.meter.mu.Unlock()
	rest := append(*incomplete, b...)
	for len(rest) >= 4 {
		size := 4 + int(binary.BigEndian.Uint32(rest))
		if len(rest) < size {
			break
		}
		c.meter.bytes[kindOf(rest[4:size])] += size
		rest = rest[size:]
	}
	*incomplete = rest
}

// take returns the counts since its last call.
func (m *meter) take() (bytes map[string]int, requests int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes, requests = m.bytes, m.requests
	m.bytes, m.requests = map[string]int{}, 0
	return bytes, requests
}

// runUntilCleanup starts a program that ends with the test.
func runUntilCleanup(t *testing.T, args ...string) {
	cmd := exec.Command(args[0], args[1:]...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
}

// awaitJVM waits for a condition that needs a JVM to start, which takes minutes on a busy machine.
func awaitJVM(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !cond(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out while waiting for %s", what)
		}
	}
}

// startMeteredKafka starts a broker with one metered listener for each name.
func startMeteredKafka(t *testing.T, release kafkatest.Release, names ...string) (plain string, meters []*meter) {
	dir := t.TempDir()
	plain, controller := kafkatest.Address(t), kafkatest.Address(t)
	listeners, advertised := "PLAINTEXT://"+plain+",CONTROLLER://"+controller, "PLAINTEXT://"+plain
	protocols := "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
	for i, name := range names {
		addr := kafkatest.Address(t)
		meters = append(meters, startMeter(t, name, addr))
		listeners += fmt.Sprintf(",M%d://%s", i, addr)
		advertised += fmt.Sprintf(",M%d://%s", i, meters[i].proxy.Addr())
		protocols += fmt.Sprintf(",M%d:PLAINTEXT", i)
	}
	err := release.LayOut(dir, 1, fmt.Sprintf(`process.roles=broker,controller
node.id=1
controller.quorum.voters=1@%s
controller.listener.names=CONTROLLER
listeners=%s
advertised.listeners=%s
listener.security.protocol.map=%s
log.dirs=%s
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
log.index.size.max.bytes=4096
log.cleaner.enable=false
broker.session.timeout.ms=60000
`, controller, listeners, advertised, protocols, filepath.Join(dir, "log")))
	if err != nil {
		t.Fatal(err)
	}
	runUntilCleanup(t, release.Broker(dir)...)
	awaitJVM(t, "the broker to listen", func() bool {
		conn, err := net.Dial("tcp", plain)
		return err == nil && conn.Close() == nil
	})
	return plain, meters
}

// TestTrafficBesideJava is `make traffic`. A node and two of Kafka's console consumers read 2,000 quiet
// partitions, and one that is first idle and then gets 50 small records a second. The node may cost three
// times the bytes of the consumer that commits, as a node does.
func TestTrafficBesideJava(t *testing.T) {
	window, err := timetext.ParseDuration(os.Getenv("TIDEWIRE_TEST_TRAFFIC"))
	if err != nil {
		t.Skip("this is a measurement: run make traffic")
	}
	release, err := kafkatest.FindRelease("../..", "4")
	if err != nil {
		t.Fatal(err)
	}
	plain, meters := startMeteredKafka(t, release, "Tidewire", "Java", "Java without commits")
	k := &aKafka{brokers: []string{plain}}
	k.create(t, "t-busy", 1, nil)
	for i := range 100 {
		k.create(t, fmt.Sprint("t-quiet-", i), 20, nil)
	}
	for i, commits := range []bool{true, false} {
		runUntilCleanup(t, append(release.Java("org.apache.kafka.tools.consumer.ConsoleConsumer"),
			"--bootstrap-server", meters[1+i].proxy.Addr(), "--include", "t-.*", "--group", fmt.Sprint("java-", i),
			"--isolation-level", "read_committed", "--consumer-property", fmt.Sprint("enable.auto.commit=", commits))...)
	}
	c := startCluster(t, &aKafka{brokers: []string{meters[0].proxy.Addr()}}, 1, "/t-.*/", nil)
	for _, m := range meters {
		awaitJVM(t, m.name+" to fetch", func() bool { bytes, _ := m.take(); return bytes["Fetch"] > 0 })
	}
	time.Sleep(20 * time.Second) // The first fetches and commits name all partitions.
	t.Logf("Kafka %s, three windows of %v each", release.Name(), window)
	measureTraffic(t, "idle", meters, window)

	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	producer := kafkatest.NewProducer(t, k.brokers)
	writing.Go(func() {
		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()
		for ; ctx.Err() == nil; <-ticker.C {
			producer.Client.ProduceSync(ctx, &kafkatest.Record{Topic: "t-busy", Key: []byte("k"), Value: []byte("a small record")})
		}
	})
	measureTraffic(t, "busy", meters, window)
	stop()
	writing.Wait()
	t.Logf("the node has read %d records", c.nodes[0].node.Status().Counters.Records)
}

// measureTraffic logs the rates of three windows, and compares the first two meters.
func measureTraffic(t *testing.T, phase string, meters []*meter, window time.Duration) {
	const windows = 3
	totals := make([]float64, len(meters))
	for _, m := range meters {
		m.take()
	}
	for range windows {
		time.Sleep(window)
		for i, m := range meters {
			bytes, requests := m.take()
			sum, kinds := 0.0, ""
			for _, kind := range slices.Sorted(maps.Keys(bytes)) {
				rate := float64(bytes[kind]) / window.Seconds()
				sum += rate
				kinds += fmt.Sprintf(" %s=%.0f", kind, rate)
			}
			totals[i] += sum
			t.Logf("%s, %-20s %6.0f bytes/s %5.1f requests/s%s", phase, m.name, sum, float64(requests)/window.Seconds(), kinds)
		}
	}
	t.Logf("%s: %.2f times the bytes of %s, %.2f times those of %s", phase, totals[0]/totals[1], meters[1].name, totals[0]/totals[2], meters[2].name)
	if totals[0] > 3*totals[1] {
		t.Errorf("%s: the node costs more than three times the bytes of Kafka's consumer", phase)
	}
}
