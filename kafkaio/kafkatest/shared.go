package kafkatest

import (
	"fmt"
	"hash/fnv"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// shared has the clusters of [Shared], one for each version, until [Main] ends.
var shared struct {
	sync.Mutex
	inMain bool
	dir    string
	by     map[string]*sharedCluster
}

type sharedCluster struct {
	k   *cluster
	err error
}

// Main runs the tests of a binary, stops the clusters that [Shared] has started, and returns the
// exit code:
//
//	func TestMain(m *testing.M) { os.Exit(kafkatest.Main(m)) }
func Main(m *testing.M) int {
	shared.Lock()
	shared.inMain = true
	shared.Unlock()
	defer stopShared()
	return m.Run()
}

func stopShared() {
	shared.Lock()
	defer shared.Unlock()
	for _, s := range shared.by {
		if s.k != nil {
			s.k.finish()
		}
	}
	shared.by = nil
	if shared.dir != "" {
		_ = os.RemoveAll(shared.dir)
		shared.dir = ""
	}
}

// Shared returns the cluster that all tests of this binary share for a version. It has one broker
// with the listeners of [Options.SASL], unless it is a Kafka 2, and is started on first use. The binary's TestMain must use
// [Main].
//
// A test must take its topic and group names from [Topic], and leave the broker running. A test
// that stops the broker uses [Start].
func Shared(t testing.TB, version string) *Cluster {
	t.Helper()
	if external := externalBrokers(t); external != nil {
		return At(t, external)
	}
	shared.Lock()
	defer shared.Unlock()
	if !shared.inMain {
		t.Fatal("kafkatest.Shared needs: func TestMain(m *testing.M) { os.Exit(kafkatest.Main(m)) }")
	}
	s := shared.by[version]
	if s == nil {
		s = startShared(t, version)
	}
	if s.err != nil {
		fail(t, s.err)
	}
	return s.k.view(t)
}

// SharedSASL is [Shared] for tests that need the listeners of [Options.SASL]. They are skipped with
// an external cluster.
func SharedSASL(t testing.TB, version string) *Cluster {
	t.Helper()
	c := Shared(t, version)
	c.ownOnly("use TLS and SASL")
	if !c.k.options.SASL {
		t.Skipf("REAL KAFKA NOT RUN: the shared Kafka %s has no TLS and SASL", version)
	}
	return c
}

// startShared starts the cluster of a version and stores it, or the error, so that later tests do
// not wait for the same failure. shared is locked.
func startShared(t testing.TB, version string) *sharedCluster {
	t.Helper()
	s := &sharedCluster{}
	if shared.by == nil {
		shared.by = make(map[string]*sharedCluster)
	}
	shared.by[version] = s
	if shared.dir == "" {
		if shared.dir, s.err = os.MkdirTemp("", "tidewire-kafka-"); s.err != nil {
			return s
		}
	}
	dir, err := os.MkdirTemp(shared.dir, "v")
	if err != nil {
		s.err = err
		return s
	}
	begin := time.Now()
	// Nobody restarts a shared broker, so its session may last longer than any pause of a busy
	// machine. When it expires, the controller fences the broker and nobody can read for seconds.
	s.k, s.err = start(Options{Version: version, SASL: !isKafka2(version), Config: map[string]string{"broker.session.timeout.ms": "60000"}}, dir, true)
	if s.err == nil {
		t.Logf("shared Kafka %s ready after %v", version, time.Since(begin).Round(time.Millisecond))
	}
	return s
}

var topicCount atomic.Int64

// Topic returns a name for a topic or group that no other call returns, and most probably no other
// test run. It is the test's name, with characters that Kafka allows, and a suffix.
func Topic(t testing.TB) string {
	clean := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-':
			return r
		default:
			return '-'
		}
	}, t.Name())
	if len(clean) > 100 {
		clean = clean[:100]
	}
	h := fnv.New32a()
	fmt.Fprintf(h, "%s %d %d %d", t.Name(), os.Getpid(), time.Now().UnixNano(), topicCount.Load())
	return fmt.Sprintf("%s-%d-%08x", clean, topicCount.Add(1), h.Sum32())
}
