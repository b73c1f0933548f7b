package bridge

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

func TestAcksAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a acks
		tp := TopicPartition{Topic: "t"}
		for offset := range Offset(10_000) {
			a.add(tp.Topic, tp.Partition, offset)
			time.Sleep(time.Millisecond)
		}
		batches := a.upTo(tp, mono.Now())
		if len(batches) > 52 || batches[len(batches)-1].highest != 9999 || batches[0].timeLeft(mono.Now()) > 0 {
			t.Errorf("want the last second and one older batch, got %+v", batches)
		}
		if a.keepOnly(map[string]TopicMeta{"other": {}}); len(a.byTopic) > 0 {
			t.Errorf("a deleted topic has left %+v", a.byTopic)
		}
	})
}

// A duplicate is acknowledged with the offset of its original.
func TestDuplicateHidesNoNewerAck(t *testing.T) {
	for _, pause := range []time.Duration{0, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			var a acks
			tp := TopicPartition{Topic: "t"}
			a.add(tp.Topic, tp.Partition, 50)
			time.Sleep(pause)
			a.add(tp.Topic, tp.Partition, 3)
			a.removeBelow(tp, 50)
			if batches := a.upTo(tp, mono.Now()); len(batches) != 1 || batches[0].highest != 50 {
				t.Errorf("after %v: %+v", pause, batches)
			}
		})
	}
}

// After a truncation the ledger may never reach an old offset. Reads would take that for lag, and wait for nothing.
func TestAckFromBeforeATruncationIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a acks
		tp := TopicPartition{Topic: "t"}
		a.add(tp.Topic, tp.Partition, 1000)
		time.Sleep(5 * time.Second)
		a.add(tp.Topic, tp.Partition, 0)
		if batches := a.upTo(tp, mono.Now()); len(batches) != 1 || batches[0].highest != 0 {
			t.Errorf("%+v", batches)
		}
	})
}
