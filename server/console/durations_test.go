package console

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/server/warnings"
)

// A console that was opened after six minutes of refusals counted them from that moment.
func TestRefusalsAreTimedWhileNoConsoleIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var node warnings.Refusals
		go node.Run(t.Context(), "n1", func() refusals.Load { return refusals.Load{} }, zerolog.Nop())
		for _, seconds := range []int64{360, 60} {
			for range seconds {
				node.Tracker.Refused(refusals.Client{}, refusals.Refusal{Reason: refusals.Signature}, time.Duration(mono.Now()))
				time.Sleep(time.Second)
			}
			v := View{
				KafkaTopics: func() map[string]bridge.TopicMeta { return nil },
				Ask: func(context.Context) health.Cluster {
					return health.Cluster{Nodes: []bridge.NodeStatus{{Node: "n1", Ready: true, Warnings: node.Warnings()}}}
				},
			}
			s := v.Status(t.Context(), "", "")
			got := s.Durations[s.Health.Problems[0].Key]
			if got.Seconds > seconds || got.Seconds < seconds-2*int64(refusals.Grace.Seconds()) || !got.IsLowerBound {
				t.Errorf("after %d seconds of refusals: %+v", seconds, got)
			}
			time.Sleep(2 * refusals.Window) // The warning ends, so the next one counts from its own start.
		}
	})
}
