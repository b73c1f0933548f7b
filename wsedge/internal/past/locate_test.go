package past

import (
	"context"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A client resumes a quiet key of a busy partition, and gets a newer position. Before, its position
// stayed that of the key's last record, which had left the cache at some time. Then each resume
// searched everything that Kafka had got since.
func TestPositionOfAQuietKeyAdvances(t *testing.T) {
	r := newRoom(t)
	at := func(seqno bridge.Seqno) bridge.Position { return bridge.Position{Epoch: 1, Seqno: seqno} }
	r.put("k")
	r.put("other")
	r.put("other")
	resume := func(text string, from, want bridge.Seqno) {
		t.Helper()
		op := protocol.Op{Kind: protocol.OpSub, Text: text, Resumed: true, Resume: protocol.Vector{{Position: at(from)}}}
		var err error
		if op.Subject, err = protocol.ParseSubject(op.Text); err != nil {
			t.Fatal(err)
		}
		o, oe := r.svc.Locate(t.Context(), &op)
		if oe != nil {
			t.Fatal(oe)
		}
		if got := o.Starts[0].Pos; got != at(want) {
			t.Errorf("%s continues from %v after %d, want %d", text, got, from, want)
		}
	}
	resume("/t/k", 1, 3)
	resume("/t", 1, 3)
	resume("/t/k", 0, 0) // there is something to send
	resume("/t/k", 9, 9) // the client is ahead of this node
	resume("/t/*", 1, 1)
	r.log.AppendGap(cache.Gap{At: at(4), Reason: bridge.ReasonTruncated})
	resume("/t/k", 1, 1) // the client must learn of the loss
	resume("/t/k", 4, 4)
}

// The log is reset after the index was found in it. The records in between may be of this key, so
// the position does not advance.
func TestPositionBeforeAResetStays(t *testing.T) {
	r := newRoom(t)
	r.put("k")
	st := Start{Log: r.log, From: FromIndex, Index: r.log.Bounds().End, Pos: r.head}
	r.log.Reset(bridge.Position{Epoch: 1, Seqno: 100})
	if st.skipQuiet(&protocol.Subject{Kind: protocol.KeySubject, Topic: "t", Key: []byte("k")}); st.Pos != r.head {
		t.Errorf("moved from %v to %v", r.head, st.Pos)
	}
}

// busyTopic is a Backend whose partition gets a record while a position is resolved.
type busyTopic struct {
	oneTopic
	r       *room
	verdict bridge.Resolution
}

func (b busyTopic) Resolve(context.Context, bridge.TopicPartition, bridge.Position) (bridge.Resolution, error) {
	b.r.put("k")
	return b.verdict, nil
}

func (busyTopic) OffsetOf(_ bridge.TopicPartition, at bridge.Position) (bridge.Offset, bool) {
	return bridge.Offset(at.Seqno) - 1, true
}

// A position that the cluster does not know leaves the client its history, also if a record arrives meanwhile.
func TestUnknownPositionGetsItsHistoryOnABusyTopic(t *testing.T) {
	r := newRoom(t)
	first := r.log.Bounds().End
	r.put("k")
	r.svc.Backend = busyTopic{r: r, verdict: bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch, At: r.head}}
	op := protocol.Op{
		Subject: protocol.Subject{Kind: protocol.KeySubject, Topic: "t", Key: []byte("k")},
		History: 5, Resumed: true, Resume: protocol.Vector{{Position: bridge.Position{Epoch: 9}}},
	}
	o, oe := r.svc.Locate(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	if st := o.Starts[0]; st.From != FromHistory || st.Index != first {
		t.Errorf("the start is %+v, want the history from index %d", st, first)
	}
}

// An SDK subscribes from the offset of a history, so it would skip a record that only the offset covers.
func TestOffsetOfAHistoryEndsWithItsRecords(t *testing.T) {
	r := newRoom(t)
	r.put("k")
	held := r.head
	r.put("k")
	r.svc.Backend = busyTopic{r: r, verdict: bridge.Resolution{Verdict: bridge.FromCache}}
	op := protocol.Op{
		Subject: protocol.Subject{Kind: protocol.KeySubject, Topic: "t", Key: []byte("k")},
		History: 5, Resumed: true, Resume: protocol.Vector{{Position: held}},
	}
	past, oe := r.svc.Cached(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	var records []protocol.PastRecord
	oe = past.Read(func(r protocol.PastRecord) *protocol.Error {
		records = append(records, r)
		return nil
	})
	if oe != nil || len(records) != 1 || past.NextOffset != records[0].Offset+1 {
		t.Errorf("%d records, and then the offset %d: %v", len(records), past.NextOffset, oe)
	}
}
