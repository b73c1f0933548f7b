package presence

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

const other = string(second)

// Whatever a client calls its subject, its key belongs to its node's run, and is no beat. And nothing
// that another program writes to the topic is misread.
func FuzzKey(f *testing.F) {
	f.Add([]byte("1/anna"))
	f.Add([]byte(""))
	f.Add([]byte(BeatKey))
	f.Add([]byte("1/anna/" + other + ".c"))
	f.Add([]byte(other + ".7"))
	f.Fuzz(func(t *testing.T, text []byte) {
		key := first.key(text, "c")
		if owner, ok := runOf([]byte(key)); !ok || owner != first || key == BeatKey {
			t.Errorf("%q belongs to %q", key, owner)
		}
		if owner, ok := runOf(text); ok && (len(owner) != runDigits || !strings.Contains(string(text), "/"+string(owner)+".")) {
			t.Errorf("%q belongs to %q", text, owner)
		}
		record := bridge.Record{Key: []byte(BeatKey), Headers: []bridge.Header{{Key: beatHeader, Value: text}}}
		if b, ok := beatOf(&record); ok {
			record.Headers = b.headers()
			if again, _ := beatOf(&record); again != b || !strings.HasPrefix(string(text), string(b.run)+".") {
				t.Errorf("%q is the beat %v, and then %v", text, b, again)
			}
		}
	})
}

func TestKeysOfOthersBelongToNoRun(t *testing.T) {
	for _, key := range []string{"", BeatKey, "1/anna", "1/anna/tab.1", other + ".c", "1/" + other, "1/" + other + ".", "1/" + other + "0.c", "1/2222222g22222222.c"} {
		if owner, ok := runOf([]byte(key)); ok {
			t.Errorf("%q belongs to %s", key, owner)
		}
	}
}
