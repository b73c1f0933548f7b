package past

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

const (
	candidateSpacing = 1 << 20
	candidateCount   = 1000
)

// compactedKey has a key of which only the first record is left. Its other candidates are a fetch apart each.
type compactedKey struct {
	oneTopic
	fetches *atomic.Int32
}

func positionBefore(o bridge.Offset) bridge.Position {
	return bridge.Position{Epoch: 1, Seqno: bridge.Seqno(o)}
}

func (compactedKey) Earlier(_ context.Context, _ bridge.TopicPartition, _ []byte, at bridge.Position, n int) (port.Earlier, error) {
	end := bridge.Offset(at.Seqno)
	from := max(0, (end-1)/candidateSpacing+1-bridge.Offset(n)) * candidateSpacing
	found := port.Earlier{Candidates: port.Candidates{Coverage: port.Sparse, End: end, AtEnd: at}, From: positionBefore(from), Stops: from == 0}
	for o := from; o < end; o += candidateSpacing {
		found.List = append(found.List, port.Candidate{Offset: o, Before: positionBefore(o), After: positionBefore(o + 1)})
	}
	return found, nil
}

func (k compactedKey) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	for ; ; from++ {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		k.fetches.Add(1)
		batch := bridge.Replayed{At: positionBefore(from + 1), Fetched: 100}
		if from == 0 {
			batch.Records = []bridge.ReplayedRecord{{Record: bridge.Record{Key: []byte("k"), Value: []byte("1")}, Pos: batch.At}}
		}
		if err := emit(batch); err != nil {
			return err
		}
	}
}

func TestASearchEndsAfterItsFetches(t *testing.T) {
	r, fetches := newRoom(t), new(atomic.Int32)
	r.svc.Backend = compactedKey{fetches: fetches}
	r.log.Reset(positionBefore(candidateCount * candidateSpacing))
	subject, _ := protocol.ParseSubject("/t/k")
	op := protocol.Op{Subject: subject, Last: 1}
	for pages := 1; pages < candidateCount/50; pages++ {
		page, oe := r.svc.LastPage(t.Context(), &op)
		if oe != nil {
			t.Fatal(oe)
		}
		if n := fetches.Swap(0); n > spareFetches+2*2 {
			t.Errorf("page %d has made %d fetches", pages, n)
		}
		if len(page.Frames) == 1 && !page.More && page.Limited == "" {
			return
		}
		if len(page.Frames) > 0 || !page.More || page.Limited != port.LastFetches {
			t.Fatalf("page %d: %+v", pages, page)
		}
		op.Resume, op.Resumed = page.Before, true
	}
	t.Errorf("the pages have reached only %v", op.Resume)
}

// endsAtTheStart has no record of any key, and its search ends at the cluster's start after unreadable records.
type endsAtTheStart struct {
	oneTopic
	gap string
}

func (k endsAtTheStart) Earlier(_ context.Context, _ bridge.TopicPartition, _ []byte, at bridge.Position, _ int) (port.Earlier, error) {
	return port.Earlier{Candidates: port.Candidates{AtEnd: at}, From: positionBefore(0), Gap: k.gap, Stops: true, Limited: port.SinceStart}, nil
}

// Clients report no gap for the cluster's start, so that reason must not hide lost records.
func TestTheStartHidesNoGap(t *testing.T) {
	for gap, want := range map[string]string{"": port.SinceStart, bridge.ReasonUnreadable: bridge.ReasonUnreadable} {
		r := newRoom(t)
		r.svc.Backend = endsAtTheStart{gap: gap}
		r.log.Reset(positionBefore(10))
		subject, _ := protocol.ParseSubject("/t/k")
		view, _ := r.svc.Backend.Topic("t")
		o, oe := r.svc.openLast(t.Context(), &protocol.Op{Subject: subject, Last: 5}, view)
		if oe != nil || o.Reach.LastLimited != want || o.Reach.LastMore {
			t.Errorf("with the gap %q, want the reason %q and no more: %+v, %v", gap, want, o, oe)
		}
	}
}
