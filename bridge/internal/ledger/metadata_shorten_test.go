package ledger

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// Shortened metadata fits, and differs from the whole only in its oldest epochs.
func TestShortenMetadata(t *testing.T) {
	l := &Ledger{topic: port.TopicID{7}, atStart: 3}
	for i := range port.Offset(200) {
		l.epochs = append(l.epochs, EpochRange{Epoch: port.Epoch(1_800_000_000_000 + i*86_400_000), First: i * 1e6, End: (i + 1) * 1e6})
	}
	whole, end := l.Metadata(time.Time{}), l.epochs.Last().End
	if len(whole) <= 1024 || ShortenMetadata(whole, end, len(whole)) != whole {
		t.Fatalf("%d bytes, or metadata that fits was changed", len(whole))
	}
	all, _, _ := ParseMetadata(whole, end)
	short := ShortenMetadata(whole, end, 1024)
	o, ok, err := ParseMetadata(short, end)
	if !ok || len(short) > 1024 || len(short) < 800 {
		t.Fatalf("%d bytes: %v", len(short), err)
	}
	if o.Topic != l.topic || o.AtStart != 3 || !isShortened(o.Epochs, all.Epochs) {
		t.Errorf("%+v", o)
	}
	if o, _, err := ParseMetadata(ShortenMetadata(whole, end, 1), end); len(o.Epochs) != 1 {
		t.Errorf("%d epochs, want the newest: %v", len(o.Epochs), err)
	}
}
