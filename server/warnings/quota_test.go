package warnings

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/port"
)

// Throttles that follow each other are one warning and one line of the log, and the warning ends after them.
func TestQuotaIsNamedOnceWhileItThrottles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Quota
		var out strings.Builder
		log := zerolog.New(&out)
		for episode := 1; episode <= 2; episode++ {
			if w := q.Warnings(); len(w) > 0 {
				t.Errorf("without a throttle: %+v", w)
			}
			for range 5 {
				q.Throttled(&log, "tidewire-n1")
				time.Sleep(time.Minute)
				if w := q.Warnings(); len(w) != 1 || w[0].Kind != port.ProblemQuota || !strings.Contains(w[0].Message, "tidewire-n1") {
					t.Errorf("a minute after a throttle: %+v", w)
				}
			}
			if lines := strings.Count(out.String(), "quota: consumer_byte_rate"); lines != episode {
				t.Errorf("the log has %d lines after %d episodes", lines, episode)
			}
			time.Sleep(quotaWarningTime)
		}
	})
}
