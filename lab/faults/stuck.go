package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// stuckLimits are the only limits on times that the judge gets.
var stuckLimits = verify.Limits{Silence: rig.StuckTimeout, Resume: rig.StuckTimeout}

// settleTime is how long a run goes on after its load while something is missing. The last publishes
// may take all of rig.StuckTimeout, and their delivery too, and Kafka is read in between. A record that is
// missing after that counts as lost.
const settleTime = 2*rig.StuckTimeout + time.Minute

// eventually calls check until it returns nil. It returns an error if rig.StuckTimeout passes first.
func eventually(ctx context.Context, check func(ctx context.Context) error) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	return wait.Poll(ctx, func() error { return check(ctx) })
}

// recovered waits until all partitions deliver on all nodes that are up. A scenario calls it before
// it repairs a fault that the cluster must get around by itself. Otherwise the repair would end the
// silence, and a cluster that never fails over would only seem late.
func (r *Rig) recovered(ctx context.Context) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	if err := r.Load.AwaitNewest(ctx); err != nil {
		return fmt.Errorf("the cluster did not recover while the fault lasted: %w", err)
	}
	return nil
}

// acknowledges is like recovered, for publishes.
func (r *Rig) acknowledges(ctx context.Context) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	if err := r.Load.AwaitPublishes(ctx); err != nil {
		return fmt.Errorf("the cluster did not accept publishes while the fault lasted: %w", err)
	}
	return nil
}

// stuckPublish returns an error for the first publish that was neither acknowledged nor refused for
// good within rig.StuckTimeout. A repeat after an acknowledgement needs an answer of its own.
func stuckPublish(h verify.History) error {
	final := func(a verify.Attempt) bool { return a.Outcome == verify.Acked || a.RefusedForGood() }
	for _, p := range h.Publishes {
		for rest := p.Attempts; len(rest) > 0; {
			sent := rest[0].Sent
			i := slices.IndexFunc(rest, final)
			if i < 0 || rest[i].Answered-sent > rig.StuckTimeout {
				return fmt.Errorf("stuck: the publish %s, sent at %v, had no final answer within %v", p.ID, ms(sent), rig.StuckTimeout)
			}
			rest = rest[i+1:]
		}
	}
	return nil
}
