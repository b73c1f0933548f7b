package mapping

import (
	"encoding/json"
	"testing"
)

// JSON ignores names that it does not know, so a renamed field would silently lose the counts that a release has saved.
func TestStoredNamesOfCounts(t *testing.T) {
	const released = `{"Counts":[{"Reason":"missing","Records":3,"Partition":1,"Offset":7,"Seen":"2026-12-01T02:03:04Z","Why":"they lack it"}],"AnyListed":true}`
	var counts UnmappedCounts
	if err := json.Unmarshal([]byte(released), &counts); err != nil {
		t.Fatal(err)
	}
	if again, err := json.Marshal(counts); err != nil || string(again) != released {
		t.Errorf("the counts are written again as\n%s, %v; want\n%s", again, err, released)
	}
}
