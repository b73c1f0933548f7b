package presence

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

const other = string(second)

// Whatever subject a client chooses, its key belongs to its node's incarnation and is not the heartbeat key.
// The parsers must also not misread the keys and headers of other producers.
func FuzzKey(f *testing.F) {
	f.Add([]byte("1/anna"))
	f.Add([]byte(""))
	f.Add([]byte(HeartbeatKey))
	f.Add([]byte("1/anna/" + other + ".c"))
	f.Add([]byte(other + ".7"))
	f.Fuzz(func(t *testing.T, text []byte) {
		key := first.key(text, "c")
		if owner, ok := ownerOf([]byte(key)); !ok || owner != first || key == HeartbeatKey {
			t.Errorf("%q belongs to %q", key, owner)
		}
		if owner, ok := ownerOf(text); ok && (len(owner) != incarnationDigits || !strings.Contains(string(text), "/"+string(owner)+".")) {
			t.Errorf("%q belongs to %q", text, owner)
		}
		record := bridge.Record{Key: []byte(HeartbeatKey), Headers: []bridge.Header{{Key: heartbeatHeader, Value: text}}}
		if b, ok := parseHeartbeat(&record); ok {
			record.Headers = b.headers()
			if again, _ := parseHeartbeat(&record); again != b || !strings.HasPrefix(string(text), string(b.sender)+".") {
				t.Errorf("%q is the heartbeat %v, and then %v", text, b, again)
			}
		}
	})
}

func TestKeysOfOtherProducersHaveNoOwner(t *testing.T) {
	for _, key := range []string{"", HeartbeatKey, "1/anna", "1/anna/tab.1", other + ".c", "1/" + other, "1/" + other + ".", "1/" + other + "0.c", "1/2222222g22222222.c"} {
		if owner, ok := ownerOf([]byte(key)); ok {
			t.Errorf("%q belongs to %s", key, owner)
		}
	}
}
