// Package printed collects the output of programs and loggers, for tests that read it while they
// run.
package printed

import (
	"bytes"
	"slices"
	"strings"
	"sync"
)

// Text is an io.Writer. Any goroutine may use it.
type Text struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (t *Text) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all.Write(p)
}

func (t *Text) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all.String()
}

// Count returns how many lines contain all of the parts.
func (t *Text) Count(parts ...string) (n int) {
	for line := range strings.Lines(t.String()) {
		if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) }) {
			n++
		}
	}
	return n
}

// Tail returns the last n lines.
func (t *Text) Tail(n int) string {
	all := strings.Split(strings.TrimSpace(t.String()), "\n")
	return strings.Join(all[max(0, len(all)-n):], "\n")
}
