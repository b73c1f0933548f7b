package sdktest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const libraryRunner = "../../../testdata/libraries/run.sh"

// A feed is a node with one topic, whose records are numbered from 1. The node's heartbeats are an
// hour apart, so they cannot help a connection that has stopped.
type feed struct {
	address, topic string
	producer       *kafkatest.Producer
	written        int
}

func newFeed(t *testing.T) *feed {
	t.Helper()
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 1, map[string]string{"cleanup.policy": "compact"})
	node := nodetest.Start(t, 1, kafka.Brokers(), topic, "TIDEWIRE_HEARTBEAT=1h",
		"TIDEWIRE_ISOLATION_GRACE=2m")[0] // A machine that stands still is no reason to close connections.
	return &feed{address: node.Client, topic: topic, producer: kafkatest.NewProducer(t, kafka.Brokers())}
}

// write produces count records for 20 keys. Each value is a string: its number, and size spaces.
func (f *feed) write(count, size int) {
	var records []*kafkatest.Record
	for range count {
		f.written++
		records = append(records, &kafkatest.Record{
			Topic: f.topic, Key: fmt.Appendf(nil, "key-%d", f.written%20), Value: fmt.Appendf(nil, `"%d%*s"`, f.written, size, ""),
		})
	}
	f.producer.Produce(records...)
}

func (f *feed) subscription(isList bool) string {
	return fmt.Sprintf(`{"op":"sub","id":1,"subject":"/%s/*","state":%t}`, f.topic, isList)
}

// A reader is a program that subscribes to a feed with a library for C.
type reader struct {
	*program
	isList bool
}

// read starts a plain subscription and a list for each time of work, and waits until all are live.
func (f *feed) read(t *testing.T, library string, workMilliseconds ...int) (readers []reader) {
	t.Helper()
	_, port, err := net.SplitHostPort(f.address)
	if err != nil {
		t.Fatal(err)
	}
	for _, work := range workMilliseconds {
		for _, isList := range []bool{false, true} {
			name := fmt.Sprintf("%s (state: %t, work: %d ms)", library, isList, work)
			cmd := exec.Command(libraryRunner, library, port, f.subscription(isList), strconv.Itoa(work))
			readers = append(readers, reader{startProgram(t, name, cmd), isList})
		}
	}
	for _, r := range readers {
		eventually(t, r.name+" to be live", func() bool { return r.count(func(e event) bool { return e.Op == "live" }) > 0 })
	}
	return readers
}

// numbers returns the numbers of the records that have arrived.
func (r reader) numbers() (numbers []int) {
	for _, e := range r.said(0) {
		if e.Op == "msg" {
			number, _ := strconv.Atoi(strings.Trim(string(e.Data), `" `)) // No record has the number 0.
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// await waits until each reader has the newest record. Only a list may have skipped any.
func (f *feed) await(t *testing.T, readers []reader) {
	t.Helper()
	for _, r := range readers {
		eventually(t, fmt.Sprintf("%s to get record %d", r.name, f.written), func() bool { return slices.Contains(r.numbers(), f.written) })
		got := len(r.numbers())
		if !r.isList && got != f.written {
			t.Fatalf("%s got %d of %d records", r.name, got, f.written)
		}
	}
}

// eachLibrary runs a test with each library that can be built here. TIDEWIRE_TEST_SDKS means the
// same as for the SDKs.
func eachLibrary(t *testing.T, test func(t *testing.T, library string)) {
	mode := os.Getenv("TIDEWIRE_TEST_SDKS")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_SDKS=off")
	}
	for library, build := range libraryBuilds {
		t.Run(library, func(t *testing.T) {
			t.Parallel()
			out, err := build()
			switch {
			case err != nil && mode == "required":
				t.Fatalf("TIDEWIRE_TEST_SDKS=required, but %v: %s", err, out)
			case err != nil:
				t.Skipf("NOT RUN: %v: %s", err, out)
			}
			test(t, library)
		})
	}
}

// libraryBuilds build each library's program, once for all tests.
var libraryBuilds = map[string]func() ([]byte, error){
	"libwebsockets": sync.OnceValues(exec.Command(libraryRunner, "libwebsockets").CombinedOutput),
	"libcurl":       sync.OnceValues(exec.Command(libraryRunner, "libcurl").CombinedOutput),
}

// Programs that are slower than their feed for a while reach its last record. They read several
// pings at once, of which libwebsockets answers only the first.
func TestLibrariesOnASteadyFeed(t *testing.T) {
	t.Parallel()
	eachLibrary(t, func(t *testing.T, library string) {
		f := newFeed(t)
		readers := f.read(t, library, 0, 10, 20, 30, 40)
		for range 100 {
			f.write(15, 100)
			time.Sleep(50 * time.Millisecond)
		}
		f.await(t, readers)
	})
}

// Each record arrives without a later one to push it. A record is large enough for a ping to follow
// it, and the silence is long enough for the pong that libcurl keeps to be overdue.
func TestLibrariesOnASparseFeed(t *testing.T) {
	t.Parallel()
	eachLibrary(t, func(t *testing.T, library string) {
		f := newFeed(t)
		readers := f.read(t, library, 0)
		for _, silence := range []time.Duration{0, 0, 0, 0, 2 * time.Second, 0, 0, 3 * time.Second} {
			time.Sleep(silence)
			f.write(1, 10_000)
			f.await(t, readers)
		}
	})
}

// Some libraries hand pings to the program like messages, and the program decodes them all as text.
func TestEveryPayloadIsText(t *testing.T) {
	t.Parallel()
	f := newFeed(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	decode := func(payload []byte) {
		if !utf8.Valid(payload) {
			t.Errorf("the payload %q is no text", payload)
		}
	}
	pings := 0
	conn, _, err := websocket.Dial(ctx, "ws://"+f.address+"/ws", &websocket.DialOptions{OnPingReceived: func(_ context.Context, payload []byte) bool {
		pings++
		decode(payload)
		return true
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.CloseNow() }()
	err = conn.Write(ctx, websocket.MessageText, []byte(f.subscription(true)))
	// A few binary payloads could be valid text by chance.
	for err == nil && pings < 10 && !t.Failed() {
		f.write(1, 10_000)
		var message []byte
		_, message, err = conn.Read(ctx)
		decode(message)
		time.Sleep(20 * time.Millisecond)
	}
	if err != nil {
		t.Fatalf("after %d pings: %v", pings, err)
	}
}
