package wsedge

import (
	"errors"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// frameSource connects a session to the reader of its frames.
type frameSource struct{ s *session }

func (w frameSource) Read(p []byte) (int, error) {
	w.s.cpu.drop()
	n, err := w.s.Conn.Read(p)
	if n > 0 {
		w.s.Received(n)
		w.s.chargeBytes(n)
	}
	return n, err
}

func (w frameSource) Frame() {
	if !w.s.takeDuePong() {
		w.s.chargeFrames(1)
	}
}

// Control answers a ping, and passes a pong on to flow control.
func (w frameSource) Control(kind byte, payload []byte) {
	if kind == wsframe.Ping {
		w.s.SendFrame(append(wsframe.AppendHead(nil, wsframe.Pong, len(payload)), payload...))
		w.s.awaitRoom(&w.s.cpu)
	} else {
		w.s.lastPong.Store(mono.Milliseconds())
		w.s.Pong(payload)
	}
}

// answerClose answers a client's close frame, or a violation of the WebSocket protocol, with a
// close frame.
func (s *session) answerClose(err error) {
	var closed *wsframe.Closed
	var broken wsframe.ProtocolError
	switch {
	case errors.As(err, &closed):
		s.closedByClient(int(closed.Code))
		s.SendFrame(wsframe.AppendClose(nil, closed.Code, closed.Reason))
	case errors.Is(err, wsframe.ErrCloseReason):
		s.SendFrame(wsframe.AppendClose(nil, 1007, err.Error()))
	case errors.As(err, &broken):
		s.SendFrame(wsframe.AppendClose(nil, 1002, broken.Error()))
	}
}
