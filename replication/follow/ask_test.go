package follow

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// A call to a voter that hangs ends when that voter is given up, and goes to the next one if there is one.
func TestAskLeavesAVoterThatHangs(t *testing.T) {
	for _, another := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f, hung, begun := NewFollower(Config{}), bridge.NodeID("hung"), time.Now()
			followed, giveUp := context.WithTimeout(t.Context(), silence)
			defer giveUp()
			f.source.Store(&source{at: mono.Now(), id: hung, followed: followed})
			if another {
				time.AfterFunc(silence+3*retry, func() { f.source.Store(&source{at: mono.Now(), followed: t.Context()}) })
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := f.Ask(ctx, func(ctx context.Context, voter bridge.NodeID) error {
				if voter == hung {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			if took := time.Since(begun); another != (err == nil) || !another && !errors.Is(err, errNoVoter) || took > stateAge+retry {
				t.Errorf("with another voter %v: %v after %v", another, err, took)
			}
		})
	}
}

// An edge node that has stood still for two seconds still asks its voter for lists, if that is well.
func TestAskKeepsItsVoterAfterAStall(t *testing.T) {
	f := NewFollower(Config{})
	f.source.Store(&source{at: mono.Now() - int64(2*stateAge), followed: t.Context()})
	if err := f.Ask(t.Context(), func(context.Context, bridge.NodeID) error { return nil }); err != nil {
		t.Error(err)
	}
}
