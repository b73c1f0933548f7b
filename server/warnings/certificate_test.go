package warnings

import (
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/printed"
)

// A client certificate is reported once a day in its last two weeks, and a new one at once.
func TestCertificateExpiryIsLogged(t *testing.T) {
	var log printed.Text
	w, start := expiryLog{log: zerolog.New(&log)}, time.Now()
	day := func(n float64) time.Time { return start.Add(time.Duration(n * 24 * float64(time.Hour))) }
	w.check(time.Time{}, start)
	for _, step := range []struct {
		now, end float64
		warnings int
	}{{0, 20, 0}, {6.5, 20, 1}, {7, 20, 1}, {7.6, 20, 2}, {7.7, 21, 3}, {22, 21, 4}, {24, 100, 4}} {
		w.check(day(step.end), day(step.now))
		if got := log.Count(`"level":"warn"`); got != step.warnings {
			t.Fatalf("%+v: %d warnings", step, got)
		}
	}
}
