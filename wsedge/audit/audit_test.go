package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/internal/wait"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

const waitTime = 30 * time.Second // only against hangs

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	t.Cleanup(cancel)
	return ctx
}

// lines decodes the lines of a log.
func lines(t *testing.T, text []byte) (all []map[string]any) {
	t.Helper()
	for line := range bytes.Lines(text) {
		var m map[string]any
		if err := json.Unmarshal(line, &m); err != nil {
			t.Fatalf("%v: %q", err, line)
		}
		all = append(all, m)
	}
	return all
}

// eventually waits for a condition.
var eventually = wait.Within(waitTime)

// Whatever users put into names and subjects, each event is one line of limited length, in a file
// that only its owner can read.
func TestLinesOfAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	file, err := OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	l := New("n1", file, zerolog.Nop())
	l.Add(Event{Action: Publish, Result: OK, User: "eve\"}\n{\"user\":\"alice\x1b[2J", Token: "7c1f", Address: netip.MustParseAddr("10.0.0.7"), Session: 35,
		Subject: "/a/" + strings.Repeat("ü", 70_000), Partition: 3, Offset: 42})
	l.Add(Event{Action: History, Result: "forbidden", User: "bob", Partition: 3})
	if err := l.Close(within(t)); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got := lines(t, text)
	if len(got) != 2 {
		t.Fatalf("%d lines: %s", len(got), text)
	}
	at, err := time.Parse(time.RFC3339, got[0]["time"].(string))
	if err != nil || time.Since(at) > waitTime {
		t.Errorf("time %v: %v", got[0]["time"], err)
	}
	if s := got[0]["subject"].(string); len(s) > maxText+len("…") || !strings.HasSuffix(s, "ü…") {
		t.Errorf("the subject has %d bytes and ends with %q", len(s), s[len(s)-8:])
	}
	for _, m := range got {
		delete(m, "time")
	}
	delete(got[0], "subject")
	want := "[map[action:publish address:10.0.0.7 node:n1 offset:42 partition:3 result:ok session:z token:7c1f user:eve\"}\n{\"user\":\"alice\x1b[2J] " +
		"map[action:history node:n1 result:forbidden user:bob]]"
	if s := fmt.Sprint(got); s != want {
		t.Errorf("got  %s\nwant %s", s, want)
	}
	if bytes.ContainsRune(text, '\x1b') {
		t.Error("a control character is not escaped")
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v: others may read it", info.Mode(), err)
	}
}

// If the log's file is renamed, the log continues in a new file with the old name. No line is lost
// or cut.
func TestFileIsRotated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	file, err := OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	l := New("n1", file, zerolog.Nop())
	const rounds, each = 5, 100
	for round := range rounds {
		for i := range each {
			l.Add(Event{Action: Subscribe, Result: OK, Session: uint64(round*each + i + 1)})
		}
		eventually(t, "the lines to be written", func() bool { written, _ := l.Counts(); return written == int64((round+1)*each) })
		if round < rounds-1 {
			if err := os.Rename(path, fmt.Sprintf("%s.%d", path, round)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := l.Close(within(t)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{path + ".0", path + ".1", path + ".2", path + ".3", path} {
		text, err := os.ReadFile(name)
		if n := len(lines(t, text)); err != nil || n != each {
			t.Errorf("%s has %d lines, want %d (%v)", name, n, each, err)
		}
	}
}

// stubborn is a sink that fails while it is shut, and otherwise takes only half of what it is
// given.
type stubborn struct {
	mu   sync.Mutex
	shut bool
	got  []byte
}

var errShut = errors.New("no space left")

func (s *stubborn) Write(_ context.Context, lines []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shut {
		return 0, errShut
	}
	n := (len(lines) + 1) / 2
	s.got = append(s.got, lines[:n]...)
	if n < len(lines) {
		return n, errShut
	}
	return n, nil
}

func (s *stubborn) Close() error { return nil }

func (s *stubborn) set(shut bool) { s.mu.Lock(); s.shut = shut; s.mu.Unlock() }

// While the log cannot be written, callers do not wait, and the memory for lines is limited. Lines
// that do not fit are left out, and the log says there how many. All others are written once.
func TestLeftOutLinesAreCounted(t *testing.T) {
	sink := &stubborn{shut: true}
	l := New("n1", sink, zerolog.Nop())
	l.mu.Lock()
	l.maxBytes, l.pause = 16<<10, time.Millisecond
	l.mu.Unlock()
	const all = 10_000
	for i := range all {
		l.Add(Event{Action: Subscribe, Result: OK, Session: uint64(i + 1)})
	}
	l.mu.Lock()
	if n := l.waiting.Len(); n > 17<<10 {
		t.Errorf("%d bytes wait", n)
	}
	l.mu.Unlock()
	_, missed := l.Counts()
	if missed == 0 || missed == all {
		t.Fatalf("%d of %d were left out", missed, all)
	}
	sink.set(false)
	eventually(t, "the waiting lines to be written", func() bool { l.mu.Lock(); defer l.mu.Unlock(); return l.waiting.Len() == 0 })
	l.Add(Event{Action: History, Result: OK})
	if err := l.Close(within(t)); err != nil {
		t.Fatal(err)
	}
	next, told := int64(1), int64(0)
	got := lines(t, sink.got)
	for _, m := range got[:len(got)-1] {
		if m["action"] == "left_out" {
			n := int64(m["lines"].(float64))
			next, told = next+n, told+n
			continue
		}
		if want := strconv.FormatInt(next, 36); m["session"] != want {
			t.Fatalf("session %v comes where %s should", m["session"], want)
		}
		next++
	}
	if next != all+1 || told != missed {
		t.Errorf("the log ends after %d of %d lines, and says that %d were left out, want %d", next-1, all, told, missed)
	}
	if m := got[len(got)-1]; m["action"] != "history" {
		t.Errorf("last came %v", m)
	}
}

// A log that cannot be written does not keep a node from stopping.
func TestCloseDoesNotWaitForEver(t *testing.T) {
	l := New("n1", &stubborn{shut: true}, zerolog.Nop())
	l.Add(Event{Action: Subscribe, Result: OK})
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	if err := l.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if _, missed := l.Counts(); missed != 1 {
		t.Errorf("%d lines were lost, want 1", missed)
	}
	l.Add(Event{Action: Subscribe, Result: OK}) // too late, and harmless
}

func BenchmarkNote(b *testing.B) {
	file, err := OpenFile(filepath.Join(b.TempDir(), "audit.jsonl"))
	if err != nil {
		b.Fatal(err)
	}
	l := New("n1", file, zerolog.Nop())
	e := Event{Action: Publish, Result: OK, User: "alice", Token: "7c1f", Address: netip.MustParseAddr("10.0.0.7"), Session: 1 << 60, Subject: "/orders/42", Partition: 3, Offset: 42}
	b.ReportAllocs()
	for b.Loop() {
		l.Add(e)
	}
	_, missed := l.Counts()
	b.ReportMetric(float64(missed)/float64(b.N), "missed/op")
	if err := l.Close(context.Background()); err != nil {
		b.Fatal(err)
	}
}
