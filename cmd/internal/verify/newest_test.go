package verify

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitNewestNeedsEveryPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &Driver{}
		one, other := &recorder{d: d}, &recorder{d: d}
		d.recorders = []*recorder{one, other}
		d.writes.add(Write{Partition: Partition{"t", 0}, ID: "only", Outcome: Committed})
		d.writes.add(Write{Partition: Partition{"t", 1}, ID: "old", Outcome: Committed})
		d.writes.add(Write{Partition: Partition{"t", 1}, ID: "new", Outcome: Committed})
		d.writes.add(Write{Partition: Partition{"t", 1}, ID: "aborted", Outcome: Aborted})
		one.record(Event{Kind: Msg, ID: "only"})
		one.record(Event{Kind: Msg, ID: "old"})
		await := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return d.AwaitNewest(ctx)
		}
		if await() == nil {
			t.Error("a partition has stopped, but there is no error")
		}
		time.AfterFunc(50*time.Second, func() { other.record(Event{Kind: Msg, ID: "new"}) })
		if err := await(); err != nil {
			t.Errorf("a partition was only late: %v", err)
		}
	})
}
