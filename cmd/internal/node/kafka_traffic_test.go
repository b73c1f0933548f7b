package node

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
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

	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A meter is a proxy before one listener of a broker. It counts what passes in both directions.
type meter struct {
	name     string
	listener net.Listener

	mu       sync.Mutex
	bytes    map[string]int // by kind of request, with the answers
	requests int
}

func startMeter(t *testing.T, name, to string) *meter {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &meter{name: name, listener: listener, bytes: map[string]int{}}
	var running sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); running.Wait() })
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			broker, err := net.Dial("tcp", to)
			if err != nil {
				_ = client.Close()
				continue
			}
			var kinds sync.Map // by correlation id
			running.Go(func() {
				m.copyFrames(broker, client, 1, func(frame []byte) any {
					kind := kmsg.NameForKey(int16(binary.BigEndian.Uint16(frame)))
					kinds.Store([4]byte(frame[4:]), kind)
					return kind
				})
			})
			running.Go(func() {
				m.copyFrames(client, broker, 0, func(frame []byte) any {
					kind, _ := kinds.LoadAndDelete([4]byte(frame))
					return kind
				})
			})
		}
	})
	return m
}

// copyFrames copies until a connection ends. Each frame counts as so many requests.
func (m *meter) copyFrames(to, from net.Conn, requests int, kindOf func(frame []byte) any) {
	defer to.Close()
	defer from.Close()
	for {
		size := make([]byte, 4)
		if _, err := io.ReadFull(from, size); err != nil {
			return
		}
		frame := append(size, make([]byte, binary.BigEndian.Uint32(size))...)
		if _, err := io.ReadFull(from, frame[4:]); err != nil {
			return
		}
		m.mu.Lock()
		m.bytes[fmt.Sprint(kindOf(frame[4:]))] += len(frame)
		m.requests += requests
		m.mu.Unlock()
		if _, err := to.Write(frame); err != nil {
			return
		}
	}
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
		advertised += fmt.Sprintf(",M%d://%s", i, meters[i].listener.Addr())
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
	release, err := kafkatest.FindRelease("../../..", "4")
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
			"--bootstrap-server", meters[1+i].listener.Addr().String(), "--include", "t-.*", "--group", fmt.Sprint("java-", i),
			"--isolation-level", "read_committed", "--consumer-property", fmt.Sprint("enable.auto.commit=", commits))...)
	}
	c := startCluster(t, &aKafka{brokers: []string{meters[0].listener.Addr().String()}}, 1, "/t-.*/", nil)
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
