package state_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
)

// A long build reports its progress in the node's status and in its log.
func TestBuildShowsItsProgress(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		var logged atomic.Bool
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
			c.Replayer = delayedReplays{c.Replayer, 1}
			c.Log = zerolog.New(nil).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
				logged.CompareAndSwap(false, strings.HasPrefix(message, "indexing"))
			}))
		})
		time.Sleep(10 * time.Second)
		if got := n.StateTopics()[0]; got.Percent != 66 || got.Waiting != 1 {
			t.Errorf("with two of three records: %+v", got)
		}
		time.Sleep(time.Minute)
		if got := n.StateTopics()[0]; got.Percent != 0 || got.Waiting != 0 || !logged.Load() {
			t.Errorf("at the end: %+v; logged: %v", got, logged.Load())
		}
	})
}
