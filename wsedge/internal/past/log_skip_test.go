package past

import (
	"context"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// sharedGap has a key whose only record, at offset 0, is lost. The gap for it is at offset 50, which is no candidate.
type sharedGap struct{ oneTopic }

func (sharedGap) Candidates(context.Context, bridge.TopicPartition, []byte, bool, bridge.Position, bridge.Offset) port.Candidates {
	list := []port.Candidate{{Offset: 0, Before: positionBefore(0), After: positionBefore(1)}}
	return port.Candidates{Coverage: port.Sparse, List: list, End: 100, AtEnd: positionBefore(100)}
}

func (sharedGap) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, _ int, before func(context.Context) error, emit func(bridge.Replayed) error) error {
	other := bridge.ReplayedRecord{Record: bridge.Record{Key: []byte("other"), Offset: 1}, Pos: positionBefore(2)}
	err := before(ctx)
	for _, batch := range []bridge.Replayed{
		{Records: []bridge.ReplayedRecord{other}, At: other.Pos, GapAhead: positionBefore(51)},
		{At: positionBefore(51), Gap: bridge.ReasonUnreadable},
		{At: positionBefore(100)},
	} {
		if err == nil && batch.At.After(positionBefore(from)) {
			err = emit(batch)
		}
	}
	return err
}

func TestReaderDoesNotSkipAnAnnouncedGap(t *testing.T) {
	r := newRoom(t)
	r.svc.Backend = sharedGap{}
	r.log.Reset(positionBefore(100))
	subject, _ := protocol.ParseSubject("/t/k")
	reader := r.svc.NewLogReader(rights.User{}, r.log, &subject)
	defer reader.Close()
	reader.Seek(positionBefore(0), &bridge.Resolution{}, 1)
	gap := ""
	err := reader.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
		if gap = batch.Gap; gap != "" || batch.At == positionBefore(100) {
			return batch.At, bridge.ErrStop
		}
		return batch.At, nil
	})
	if err != nil || gap != bridge.ReasonUnreadable {
		t.Errorf("the gap is %q, and the error %v", gap, err)
	}
}
