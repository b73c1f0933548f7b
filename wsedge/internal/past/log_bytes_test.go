package past

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// A replay pays for what Kafka sent, or for what that was decompressed to, whichever is more.
func TestReplaysPayForFetchedBytes(t *testing.T) {
	records := []bridge.ReplayedRecord{{Record: bridge.Record{Key: []byte("k"), Value: make([]byte, 999)}}}
	for fetched, want := range map[int]int{0: 1000 + recordBytes, 100: 1000 + recordBytes, 1 << 20: 1 << 20} {
		if got := replayedBytes(bridge.Replayed{Records: records, Fetched: fetched}); got != want {
			t.Errorf("%d bytes fetched cost %d, want %d", fetched, got, want)
		}
	}
}
