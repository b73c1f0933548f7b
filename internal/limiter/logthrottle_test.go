package limiter

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestLogThrottle(t *testing.T) {
	for _, burst := range []int{1, 10} {
		synctest.Test(t, func(t *testing.T) {
			var throttle LogThrottle
			wantLines := func(when string, want int) {
				t.Helper()
				var allowed atomic.Int64
				var events sync.WaitGroup
				for range 50 {
					events.Go(func() {
						if throttle.AllowBurst(burst, time.Minute) {
							allowed.Add(1)
						}
					})
				}
				events.Wait()
				if got := int(allowed.Load()); got != want {
					t.Errorf("burst %d, %s: %d lines, want %d", burst, when, got, want)
				}
			}
			wantLines("at first", burst)
			time.Sleep(time.Minute - time.Nanosecond)
			wantLines("just before the interval ends", 0)
			time.Sleep(time.Nanosecond)
			wantLines("in the next interval", burst)
			throttle.Reset()
			wantLines("after a reset", burst)
			time.Sleep(time.Hour)
			wantLines("after a long pause", burst)
		})
	}
}

func TestLogSampler(t *testing.T) {
	var out strings.Builder
	log := zerolog.New(&out).Sample(LogSampler(2, time.Hour))
	for range 5 {
		log.Warn().Msg("again")
	}
	if lines := strings.Count(out.String(), "again"); lines != 2 {
		t.Errorf("%d lines, want 2", lines)
	}
}
