package bridge

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// Each reason is logged in one line, with the number of partitions that it holds up.
func TestFailing(t *testing.T) {
	var f startFailures
	now := time.Now()
	refused, away := errors.New("refused"), errors.New("away")
	part := func(i int) TopicPartition { return TopicPartition{Topic: "t", Partition: int32(i)} }
	add := func(i int, err error, after time.Duration, want int) {
		t.Helper()
		if got := f.add(part(i), fmt.Errorf("%v: %w", part(i), err), now.Add(after)); got != want {
			t.Errorf("partition %d, %v after %v: %d, want %d", i, err, after, got, want)
		}
	}
	add(0, refused, 0, 1)
	add(1, refused, 0, 0)
	add(2, refused, time.Second, 0)
	add(3, away, time.Second, 1)
	add(1, refused, logFailuresEvery, 3)
	add(2, refused, 2*logFailuresEvery, 0) // logged
	f.clear(part(0))
	add(4, refused, 2*logFailuresEvery, 3) // one more than in the last line
	add(3, refused, 3*logFailuresEvery, 4) // for another reason now
	for i := range 5 {
		f.clear(part(i))
	}
	if len(f.causes)+len(f.of) != 0 {
		t.Errorf("%v %v is kept", f.causes, f.of)
	}
	add(0, refused, 0, 1)
}
