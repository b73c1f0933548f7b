package replication

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

func TestRecoveryEndsAlthoughTheLeadersLogKeepsGrowing(t *testing.T) {
	var r recovery
	for _, step := range []struct {
		term          bridge.Term
		last, applied uint64
		want          bool
	}{{1, 100, 50, false}, {2, 150, 100, false}, {2, 200, 149, false}, {2, 250, 150, true}} {
		if r.hasCaughtUp(bridge.GroupStatus{Term: step.term, Last: step.last}, step.applied) != step.want {
			t.Errorf("wrong at %+v", step)
		}
	}
}
