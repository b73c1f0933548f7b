package delivery

import "testing"

// The rest of a frame is one allocation, so a client that stops before the end of a large page still holds all of it.
func TestRestCountsUntilAllOfItIsSent(t *testing.T) {
	var w socketWriter
	w.keepRest(make([]byte, 8<<20), nil)
	w.commitRest(8<<20-1, false)
	if got := w.kept().Rest; got != 8<<20 {
		t.Errorf("%d bytes count before the last one is sent", got)
	}
	w.commitRest(1, true)
	if got := w.kept().Rest; got != 0 {
		t.Errorf("%d bytes count after the last one is sent", got)
	}
}
