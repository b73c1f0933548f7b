package bridge

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

var ackedTP = TopicPartition{Topic: "t"}

func (a *acks) addAt(key string, offset Offset) {
	a.add(ackedTP.Topic, []byte(key), PublishResult{Offset: offset})
}

// lastNeeded returns the highest offset that a read waits for, or -1. A key that ends with a slash is a prefix.
func (a *acks) lastNeeded(applied Offset, key string) Offset {
	batches := a.neededBy(ackedTP, applied, []byte(key), strings.HasSuffix(key, "/"))
	if len(batches) == 0 {
		return -1
	}
	return batches[len(batches)-1].highest
}

func TestReadNeedsTheLastAckOfItsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a acks
		long := strings.Repeat("x", 2*maxAckedKeyBytes) + "/"
		for offset, key := range []string{"anna/1", "ben/1", "anna/2", "ben/1", long + "1", "cleo"} {
			a.addAt(key, Offset(offset))
			time.Sleep(ackBatchTime / 2)
		}
		for key, want := range map[string]Offset{
			"anna/1": 0, "anna/": 2, "ben/1": 3, long: 4, long + "1": 4, "anna": -1, "cleo/": -1, "dan/": -1,
		} {
			if got := a.lastNeeded(0, key); got != want {
				t.Errorf("%.10s needs offset %d, want %d", key, got, want)
			}
		}
		if got := a.lastNeeded(3, "anna/"); got != -1 {
			t.Errorf("a read needs offset %d, which is applied", got)
		}
	})
}

func TestAcksAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a acks
		for offset := range Offset(10_000) {
			a.addAt(fmt.Sprint(offset), offset)
			time.Sleep(time.Millisecond)
		}
		p := a.byTopic[ackedTP.Topic][0]
		if len(p.batches) > 52 || p.batches[0].timeLeft(mono.Now()) > 0 || p.highest() != 9999 || len(p.keys) > maxAckedKeys {
			t.Errorf("want the last second and one older batch, got %+v and %d keys", p.batches, len(p.keys))
		}
		const evicted = 10_000 - maxAckedKeys
		if got := a.lastNeeded(evicted-1, "0"); got != evicted-1 {
			t.Errorf("a read needs offset %d, but the keys before %d are not known", got, evicted)
		}
		if got := a.lastNeeded(evicted, "0"); got != -1 {
			t.Errorf("a read needs offset %d of another key", got)
		}
		if a.keepOnly(map[string]TopicMeta{"other": {}}); len(a.byTopic) > 0 {
			t.Errorf("a deleted topic has left %+v", a.byTopic)
		}
	})
}

// A duplicate is acknowledged with the offset of its original.
func TestDuplicateHidesNoNewerAck(t *testing.T) {
	for _, pause := range []time.Duration{0, 100 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var a acks
			a.addAt("k", 50)
			for range 2 {
				time.Sleep(pause)
				a.add(ackedTP.Topic, []byte("k"), PublishResult{Offset: 3, Duplicate: true})
			}
			if got := a.lastNeeded(50, "k"); got != 50 {
				t.Errorf("after %v a read needs offset %d", pause, got)
			}
		})
	}
}

// After a truncation the ledger may never reach an old offset. Reads would take that for lag, and wait for nothing.
func TestAckFromBeforeATruncationIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a acks
		a.addAt("k/old", 1000)
		time.Sleep(5 * time.Second)
		a.addAt("k/new", 0)
		if batches := a.neededBy(ackedTP, 0, []byte("k/"), true); len(batches) != 1 || batches[0].highest != 0 {
			t.Errorf("%+v", batches)
		}
		if got := a.lastNeeded(0, "k/old"); got != -1 {
			t.Errorf("a read needs offset %d", got)
		}
		time.Sleep(maxAckAge + time.Second)
		if got := a.lastNeeded(0, "k/new"); got != -1 {
			t.Errorf("offset %d is never forgotten", got)
		}
	})
}
