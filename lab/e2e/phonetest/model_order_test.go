package phonetest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// The model lets a note overtake another one only if its client could not know of that.
func TestLedgerJudgesOrder(t *testing.T) {
	for name, c := range map[string]struct {
		later   note
		isWrong bool
	}{
		"the store has failed since the start": {note{launch: 1, unsafe: true, blind: true}, false},
		"the same start has published both":    {note{unsafe: true, blind: true}, true},
		"the store is only full":               {note{launch: 1, unsafe: true}, true},
		"the store has taken it":               {note{launch: 1, blind: true}, true},
	} {
		c.later.number, c.later.mid = 1, "later"
		l := ledger{author: "anna", notes: []*note{&c.later, {mid: "earlier"}}}
		var records []kafkatest.Record
		for _, n := range l.notes {
			n.subject = "/notes/a"
			records = append(records, kafkatest.Record{Key: []byte("a"), Value: []byte(text(n.data)), Headers: []kgo.RecordHeader{
				{Key: bridge.HeaderUser, Value: []byte(l.author)},
				{Key: bridge.HeaderMid, Value: []byte(n.mid)},
				{Key: "note", Value: []byte(n.mid)},
			}})
		}
		if wrong, _ := l.judge(records); (wrong != nil) != c.isWrong {
			t.Errorf("%s: the verdict is %v", name, wrong)
		}
	}
}
