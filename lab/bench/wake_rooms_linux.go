package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"
)

// errRoomFailed means that a node has admitted that a room lacks records. That is counted, while a wrong record ends
// the run.
var errRoomFailed = errors.New("the room has not opened")

// openRoom subscribes to the last records of one of the first rooms, and returns the milliseconds until it is live.
func (p *phones) openRoom(ctx context.Context, among int) (float64, error) {
	subject := p.subject(p.next(p.topic.rooms[:min(among, len(p.topic.rooms))]))
	check, began := newRoomCheck(subject, !p.setup.isSpread), time.Now()
	err := p.subscribe(ctx, map[string]any{"subject": subject, "last": roomLast}, check.frame)
	if errors.Is(err, errNodeSays) {
		err = fmt.Errorf("%w: %w", errRoomFailed, err)
	}
	return millis(time.Since(began)), err
}

// A roomCheck accepts only a subscription that brings each of a room's last records once, and no older one.
type roomCheck struct{ records *resumeCheck }

func newRoomCheck(subject string, isOrdered bool) roomCheck {
	records := newResumeCheck(subject+`"`, roomLast, isOrdered)
	records.first = roomRecords - roomLast
	return roomCheck{records}
}

func (c roomCheck) frame(frame []byte) (isLive bool, _ error) {
	isSubbed := bytes.HasPrefix(frame, []byte(`{"op":"subbed"`))
	switch {
	case isSubbed && !bytes.Contains(frame, []byte(`"last_limited"`)):
		return false, nil
	case isSubbed || isGap(frame):
		return false, fmt.Errorf("%w: %.200s", errRoomFailed, frame)
	}
	return c.records.frame(frame)
}
