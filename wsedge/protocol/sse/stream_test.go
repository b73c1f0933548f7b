package sse

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// The socket takes only some of a stream's first answers, and the others are made again. Each must have the id that it
// had before, or it would speak for a subbed that the client has not got.
func TestAnswersKeepTheirIDsAfterAShortWrite(t *testing.T) {
	at := func(seqno bridge.Seqno) protocol.Vector {
		return protocol.Vector{{Position: bridge.Position{Epoch: 1, Seqno: seqno}}}
	}
	st := new(Stream)
	var frames [][]byte
	for _, subject := range []string{"/orders/a/*", "/orders/b/*", "/orders/c/*"} {
		if _, oe := st.Begin(&protocol.Op{Text: subject, State: true, Resume: at(1)}, at(9)); oe != nil {
			t.Fatal(oe)
		}
		frames = append(frames, st.Append(nil, protocol.Subbed{Subject: subject, At: at(9)}), st.Append(nil, protocol.Live{Subject: subject}))
	}
	turn := func(taken int) (events [][]byte) {
		st.Turn()
		for _, frame := range frames[taken:] {
			events = append(events, st.Message(new([]byte), frame))
		}
		return events
	}
	first := turn(0)
	for taken := range frames {
		for i, event := range turn(taken) {
			if !bytes.Equal(event, first[taken+i]) {
				t.Errorf("after %d events: %q, and at first %q", taken, event, first[taken+i])
			}
		}
	}
}
