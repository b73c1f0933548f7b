package keyoffsets

import (
	"context"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// changingEpochs is a partition whose epochs a test sets. They are unknown at first.
type changingEpochs struct {
	live     atomic.Pointer[[]LiveEpoch]
	logStart atomic.Int64
}

func (c *changingEpochs) start(t *testing.T) *Index {
	x, _ := start(t, Config{
		Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit,
		LogStart: func(context.Context, port.TopicPartition) (port.Offset, error) {
			return port.Offset(c.logStart.Load()), nil
		},
		LiveEpochs: func(Topic, int32) ([]LiveEpoch, bool) {
			if live := c.live.Load(); live != nil {
				return *live, true
			}
			return nil, false
		},
	})
	return x
}

func (c *changingEpochs) set(x *Index, live ...LiveEpoch) {
	c.live.Store(&live)
	x.EpochsChanged()
	time.Sleep(2 * epochsDelay)
}

func whole(epoch string) LiveEpoch { return LiveEpoch{[]byte(epoch), math.MaxInt64} }

func inEpoch(x *Index, epoch string) Series { return x.Series(Topic{"t", "t"}, 0, []byte(epoch)) }

// The mirror has the same records at lower offsets. They used to count as older than all files of the former Kafka, so
// a full index took none of them.
func TestFullIndexAfterAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c changingEpochs
		x := c.start(t)
		produce(x, inEpoch(x, "former"), Range{200 * each, 300 * each})
		if reach(t, x, inEpoch(x, "former"), 300*each) > 290*each {
			t.Fatal("files were deleted while the epochs were unknown")
		}
		c.set(x, whole("mirror"))
		if s := x.Status(); s.Bytes > 0 || len(s.Shortfalls) > 0 {
			t.Errorf("after the failover, the status is %+v", s)
		}
		backfill(t, x, inEpoch(x, "mirror"), Range{0, 100 * each}, timestamps["right"])
		if from := reach(t, x, inEpoch(x, "mirror"), 100*each); from > 90*each {
			t.Errorf("the index covers the mirror only from %d", from)
		}
	})
}

// One file has records from before and after a topic's re-creation, and the new topic never reaches the old offsets.
func TestRetentionIgnoresTheOffsetsOfEndedEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c changingEpochs
		x := c.start(t)
		produce(x, inEpoch(x, "old"), Range{9000, 9000 + each/2})
		produce(x, inEpoch(x, "new"), Range{0, each / 2})
		c.set(x, whole("new"))
		if reach(t, x, inEpoch(x, "new"), each/2) > 0 {
			t.Error("the file is gone, although it has a live epoch")
		}
		c.logStart.Store(each / 2)
		time.Sleep(cleanEvery + time.Second)
		if bytes := x.Status().Bytes; bytes > 0 {
			t.Errorf("%d bytes are left", bytes)
		}
	})
}

func TestTruncationEndsAPartOfASeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c changingEpochs
		x := c.start(t)
		s := inEpoch(x, "truncated")
		produce(x, s, Range{0, 4 * each})
		c.set(x, LiveEpoch{[]byte("truncated"), each + 1}, whole("next"))
		if holes, _ := x.Uncovered(t.Context(), s, Range{0, 4 * each}); len(holes) != 1 || holes[0].From != 2*each {
			t.Errorf("uncovered: %v", holes)
		}
	})
}
