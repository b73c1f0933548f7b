package delivery

import (
	"testing"

	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// The search for a history finds nothing, and a record arrives before the subscription begins.
func TestRecordDuringTheStartOfAHistoryIsSent(t *testing.T) {
	matchesNothing, err := filter.Parse("x=1")
	if err != nil {
		t.Fatal(err)
	}
	for name, op := range map[string]protocol.Op{
		"key":     {Text: "/t/job/1"},
		"pattern": {Text: "/t/job/*"},
		"filter":  {Text: "/t/*", Filter: matchesNothing},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRoom(t)
			r.put("other")
			r.put("other")
			searchedTo := r.head
			op.Kind, op.History = protocol.OpSub, 1
			if op.Subject, err = protocol.ParseSubject(op.Text); err != nil {
				t.Fatal(err)
			}
			opening, oe := r.svc.Locate(t.Context(), &op)
			if oe != nil {
				t.Fatal(oe)
			}
			r.put("job/1")
			sub, oe := r.client().Subscribe(&op, opening)
			if oe != nil {
				t.Fatal(oe)
			}
			sub.s.mu.Lock()
			defer sub.s.mu.Unlock()
			if from := (*sub.cursors.Load())[0].from; from != searchedTo {
				t.Errorf("the subscription starts after %v, but its history ends at %v", from, searchedTo)
			}
		})
	}
}

// A record that is newer than the history leaves the cache before the subscription begins, so it must be replayed.
func TestEvictionDuringTheStartOfAHistorySkipsNoNewRecord(t *testing.T) {
	r := newRoom(t)
	r.put("k")
	r.put("k")
	searchedTo := r.head
	op := protocol.Op{Kind: protocol.OpSub, Text: "/t/k", History: 1}
	op.Subject, _ = protocol.ParseSubject(op.Text)
	opening, oe := r.svc.Locate(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	r.put("k")
	r.log.Reset(r.head)
	sub, oe := r.client().Subscribe(&op, opening)
	if oe != nil {
		t.Fatal(oe)
	}
	until(t, "the replay", func() bool { return r.svc.replaying.Load() == 1 })
	sub.s.mu.Lock()
	defer sub.s.mu.Unlock()
	if at := (*sub.cursors.Load())[0].pos; at != searchedTo {
		t.Errorf("the replay starts after %v, but the history ends at %v", at, searchedTo)
	}
}
