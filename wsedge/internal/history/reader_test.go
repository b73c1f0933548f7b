package history

import (
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// The frames of old records are made for each reader. A slow client must not hold 32 KiB of them for each partition.
func TestReadAheadDoesNotGrowWithThePartitions(t *testing.T) {
	logs := logsOf(cache.NewStore(cache.Config{}), 100, 100, make([]byte, 500))
	s := &subject.Subject{Topic: "t", Kind: subject.WholeTopic}
	r := Read(nil, s, nil, -1, Newest(nil, s, nil, -1, logs))
	if frame, err := r.Next(); frame == nil || err != nil {
		t.Fatal(frame, err)
	}
	held := 0
	for _, part := range r.reels {
		for _, it := range part.items {
			held += len(it.Frame)
		}
	}
	if held > readAhead {
		t.Errorf("the reader holds %d bytes", held)
	}
}
