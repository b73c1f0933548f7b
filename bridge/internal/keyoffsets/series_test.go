package keyoffsets

import "testing"

// A user who could compute the hashes would choose keys that collide, and make others fetch their records.
func TestHashesDependOnTheSecret(t *testing.T) {
	hashIn := func(dir string) uint64 {
		s := seriesOf(New(Config{Dir: dir, Keys: func(Topic) string { return "" }}), 0)
		return s.Entry([]byte("room"), 0).hash
	}
	if one, other := t.TempDir(), t.TempDir(); hashIn(one) == hashIn(other) {
		t.Error("two indexes with different secrets give a key the same hash")
	}
}
