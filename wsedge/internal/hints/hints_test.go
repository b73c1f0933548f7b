package hints

import (
	"testing"

	"github.com/tidewire/tidewire/wsedge/subject"
)

// A hint stays short, whatever the client and the topic have.
func FuzzHints(f *testing.F) {
	for _, key := range []string{"", " ", "/*", "s*", "a/#", "a,b", "*?a=1", "{id}", "a/*", "%2A"} {
		f.Add(key, []byte(`"a:1"`))
		f.Add(key, []byte{})
	}
	f.Fuzz(func(t *testing.T, key string, other []byte) {
		s, err := subject.Parse("/t/" + key)
		if err != nil {
			return
		}
		unlike := Unlike(&s, [][]byte{other}, func(*subject.Subject) bool { return true })
		for _, hint := range []string{Spelling(&s), Written(&s), unlike, Body(key, other), Instead(key, []string{"data"})} {
			if len(hint) > 600 {
				t.Error(hint)
			}
		}
	})
}
