package node

import (
	"encoding/json"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// logLines passes log lines on, and keeps the warnings and the lines with a field twice.
type logLines struct {
	out io.Writer

	mu       sync.Mutex
	twice    []string // lines that have a field twice
	warnings []string
	all      []string
	ended    bool // warnings after this are of no interest
}

func (l *logLines) over() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
}

func (l *logLines) Write(line []byte) (int, error) { return l.WriteLevel(zerolog.NoLevel, line) }

func (l *logLines) WriteLevel(level zerolog.Level, line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if hasFieldTwice(line) {
		l.twice = append(l.twice, string(line))
	}
	if level >= zerolog.WarnLevel && !l.ended {
		l.warnings = append(l.warnings, string(line))
	}
	l.all = append(l.all, string(line))
	return l.out.Write(line)
}

// hasFieldTwice also returns true for a line that is not a JSON object.
func hasFieldTwice(line []byte) bool {
	d := json.NewDecoder(strings.NewReader(string(line)))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return true
	}
	seen := map[any]bool{}
	for d.More() {
		name, err := d.Token()
		var value json.RawMessage
		if err != nil || d.Decode(&value) != nil || seen[name] {
			return true
		}
		seen[name] = true
	}
	return false
}

func TestFieldTwice(t *testing.T) {
	for line, want := range map[string]bool{
		`{}`: false, `{"a":1,"b":{"a":1}}`: false, `{"a":"a"}`: false, `{"a":1,"b":2,"a":1}`: true, `a`: true, `{"a":1,`: true,
	} {
		if hasFieldTwice([]byte(line)) != want {
			t.Errorf("%s: want %v", line, want)
		}
	}
}

// A user who starts a cluster for the first time sees no warning, and a line that says who
// coordinates what.
func TestHealthyStart(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) { // in real time a busy machine causes warnings
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		lines := &logLines{out: io.Discard}
		c := stoppedCluster(t, k, 3, k.topic(t, 4, nil), func(cfg *config.Config) {
			cfg.Log = zerolog.New(lines).Level(zerolog.InfoLevel).With().Timestamp().Str("node", string(cfg.NodeID)).Logger()
		})
		c.start(0) // one after the other, as people start them
		c.start(1)
		eventually(t, "the first two to wait for the third", func() bool { return lines.count("no answer from n3") >= 2 })
		c.start(2)
		c.waitReady()
		eventually(t, "every node to say who coordinates what", func() bool { return lines.count(`"coordinators":"n1: `) >= 3 })
		lines.over()
		for i := range c.nodes {
			c.stop(i)
		}
		for _, line := range append(lines.warnings, lines.twice...) {
			t.Errorf("a healthy start logs %s", line)
		}
	})
}

func (l *logLines) count(text string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.all {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

func TestCoordinators(t *testing.T) {
	groups := []bridge.GroupStatus{{Group: 0, Leader: "n2"}, {Group: 1, Leader: "n1"}, {Group: 2, Leader: "n2"}}
	if got := coordinators(groups); got != "n1: 1, n2: 0 2" {
		t.Errorf("got %q", got)
	}
	groups[1].Leader = ""
	if got := coordinators(groups); got != "" {
		t.Errorf("a group without a leader: got %q", got)
	}
}
