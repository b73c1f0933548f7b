package dedup

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestSearchCacheIsLimitedInSizeAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all searchCache
		d := all.get(port.TopicPartition{}, logID{})
		keys := make([]keyHash, 1<<16) // a megabyte
		for at := range port.Offset(40) {
			all.add(d, &summary{from: at, next: at + 1})
			all.add(d, &summary{from: at, next: at + 1, keys: keys})
		}
		first := all.from(d, 0)
		// The lock is needed because the expiry timer writes these fields later.
		all.mu.Lock()
		if all.bytes > maxSummaryBytes || first.from != 25 || len(all.entries) != 15 {
			t.Errorf("%d summaries of %d bytes, from offset %d", len(all.entries), all.bytes, first.from)
		}
		all.mu.Unlock()
		time.Sleep(cacheTTL)
		synctest.Wait()
		if all.last(d) != nil || all.bytes != 0 || len(all.partitions) != 0 {
			t.Errorf("%d bytes are left", all.bytes)
		}
	})
}
