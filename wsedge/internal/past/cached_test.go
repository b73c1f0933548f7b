package past

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// If the records after a client's position leave the cache before they are read, its page must not simply lack them.
func TestPageIsRefusedIfItsFirstRecordsAreEvicted(t *testing.T) {
	r := newRoom(t)
	for range 3 {
		r.put("k")
	}
	op := protocol.Op{
		Subject: protocol.Subject{Topic: "t", Kind: protocol.TopicPattern}, History: 10,
		Resumed: true, Resume: protocol.Vector{{Position: bridge.Position{Epoch: 1, Seqno: 1}}},
	}
	page, oe := r.svc.Cached(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	r.log.Reset(r.head)
	r.put("k")
	oe = page.Read(func(protocol.PastRecord) *protocol.Error { return nil })
	if oe == nil || oe.Code != protocol.CodeUnrecoverable {
		t.Errorf("got %v", oe)
	}
}
