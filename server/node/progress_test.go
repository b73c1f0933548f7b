package node

import (
	"testing"
	"time"
)

// A node is not ready while more and more partitions start, however long that takes. It does not
// wait for a few that cannot start. With 10,000 partitions, which took a minute, /readyz used to
// say after ten seconds that the node was ready.
func TestNotReadyWhilePartitionsStart(t *testing.T) {
	var p progress
	now, left := time.Now(), 10_000
	for ; left > 10; left -= 10 {
		if !p.continues(left, now) {
			t.Fatalf("ready although %d partitions have not started", left)
		}
		now = now.Add(100 * time.Millisecond)
	}
	if !p.continues(left, now) || !p.continues(left, now.Add(progressTimeout-time.Second)) {
		t.Error("the node does not wait for the last partitions")
	}
	if p.continues(left, now.Add(progressTimeout)) {
		t.Error("the node waits for ever for a few partitions")
	}
}
