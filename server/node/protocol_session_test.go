package node

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

var (
	// These are the numbers that differ from run to run: epochs and timestamps.
	longNumber = regexp.MustCompile(`\d{10,}`)
	nodeClock  = regexp.MustCompile(`"now":\d{13}`) // it may be the same as a timestamp, or not
	sessionID  = regexp.MustCompile(`"session":"[^"]*"`)
)

// The session at the start of docs/protocol.md is what nodes really send. Only epochs, times
// and the session's id may differ. The test runs it as a script: it does what a line with * says,
// sends what follows >, and reads one frame for each line with <.
func TestProtocolSession(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("../../docs/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(b), "\n## A session, read aloud\n")
	_, rest, _ = strings.Cut(rest, "\n```text\n")
	script, _, ok := strings.Cut(rest, "```")
	if !ok {
		t.Fatal("docs/protocol.md has no session")
	}
	simnet.Bubble(t, func(t *testing.T) {
		if got := playSession(t, script); steady(got) != steady(script) {
			t.Errorf("the session in docs/protocol.md is not what nodes send, which is:\n%s", got)
		}
	})
}

// playSession runs the script, and returns it with the frames that nodes really sent.
func playSession(t *testing.T, script string) string {
	t.Helper()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "orders", 1, nil)
	c := startCluster(t, k, 3, "orders", openForPublishing(t, "orders"))
	p := kafkatest.NewProducer(t, k.brokers)
	var (
		conn    *talk
		welcome []byte // the first frame, read already
		asked   string // the latest op
		out     strings.Builder
		really  = map[string]string{} // from the long numbers of the script to those of this run
	)
	defer func() {
		if t.Failed() {
			t.Logf("the session so far:\n%s", out.String())
		}
	}()
	for line := range strings.Lines(script) {
		line = strings.TrimSuffix(line, "\n")
		var node int
		switch sign, text, _ := strings.Cut(line, " "); sign {
		case "*":
			if key, value, ok := strings.Cut(strings.TrimPrefix(text, "Kafka gets a record for /orders/"), ": "); ok {
				p.Produce(&kafkatest.Record{Topic: "orders", Key: []byte(key), Value: []byte(value)})
				c.waitIngested("orders")
			} else if _, err := fmt.Sscanf(text, "the client connects to n%d", &node); err == nil {
				conn, welcome = dialRaw(t, c.addr(node-1), &websocket.DialOptions{Subprotocols: []string{"tidewire.v1.json"}})
			} else {
				t.Fatalf("unknown instruction %q", line)
			}
		case ">":
			text = longNumber.ReplaceAllStringFunc(text, func(n string) string { return really[n] })
			asked = text
			conn.raw(text)
			line = "> " + text
		case "<":
			frame := string(welcome)
			for welcome = nil; frame == "" || frame == `{"op":"hb"}`; {
				frame = string(conn.bytes())
				if strings.HasPrefix(frame, `{"op":"error"`) && strings.Contains(frame, `"retry_ms"`) { // for example while a leader is elected
					time.Sleep(100 * time.Millisecond)
					conn.raw(asked)
					frame = ""
				}
			}
			theirs := longNumber.FindAllString(frame, -1)
			for i, n := range longNumber.FindAllString(text, -1) {
				if i < len(theirs) {
					really[n] = theirs[i]
				}
			}
			line = "< " + frame
		}
		out.WriteString(line + "\n")
	}
	return out.String()
}

// steady replaces what differs from run to run: the first long number becomes 1, the next one 2,
// and so on.
func steady(session string) string {
	names := map[string]string{}
	session = nodeClock.ReplaceAllString(session, `"now":0`)
	return longNumber.ReplaceAllStringFunc(sessionID.ReplaceAllString(session, `"session":""`), func(n string) string {
		if names[n] == "" {
			names[n] = fmt.Sprint(len(names) + 1)
		}
		return names[n]
	})
}
