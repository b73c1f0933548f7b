package attack

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// session is a WebSocket session of an attacker. It has only what the attacks need of the protocol.
type session struct {
	a    *attacker
	conn net.Conn
	in   *bufio.Reader
	// answers has everything that the server sent, except records. Answers that an attack does not
	// read are dropped.
	answers chan answer
	ended   chan struct{} // closed when the connection has ended
}

// answer is an op from the server, with only the fields that attacks need.
type answer struct {
	Op, Code, Subject string
	At                json.RawMessage
}

// opening has options for the start of a session.
type opening struct {
	anonymous bool   // sends no token
	small     bool   // has a small receive buffer
	mute      bool   // reads nothing after the handshake
	headers   string // additional header lines
}

// Bits of a frame for extensions (RFC 6455, section 5.2).
const (
	rsv1 = 0x40
	rsv2 = 0x20
	rsv3 = 0x10
)

var errRefused = errors.New("refused")

// open connects to a node and completes the handshake.
func (a *attacker) open(addr string, o opening) (*session, error) {
	c, err := a.dial(addr, o.small)
	if err != nil {
		return nil, err
	}
	token := a.Token
	if o.anonymous {
		token = ""
	}
	_ = c.SetDeadline(time.Now().Add(dialTime))
	s := &session{a: a, conn: c, in: bufio.NewReaderSize(c, 4096), answers: make(chan answer, 16), ended: make(chan struct{})}
	first := ""
	if _, err = c.Write(request(addr, token, o.headers)); err == nil {
		for line := ""; err == nil && line != "\r\n"; {
			if line, err = s.in.ReadString('\n'); first == "" {
				first = line
			}
		}
	}
	if code := status(first); err != nil || code != "101" {
		_ = c.Close()
		if a.ctx.Err() == nil {
			a.count("answered "+code, 1)
		}
		return nil, fmt.Errorf("%w: %s", errRefused, code)
	}
	_ = c.SetDeadline(time.Time{})
	a.count("connected", 1)
	return s, nil
}

// sessions keeps n sessions open, spread over the nodes. When one ends, it starts another, at most
// four per second for each of the n. f uses a session until it fails or f has done enough.
func (a *attacker) sessions(n int, o opening, f func(i int, s *session)) {
	a.sessionsAt(n, 4, o, f)
}

func (a *attacker) sessionsAt(n int, perSecond float64, o opening, f func(i int, s *session)) {
	a.side(n, func(i int) {
		a.pace(perSecond, one(func() bool {
			s, err := a.open(a.Clients[i%len(a.Clients)], o)
			if err != nil {
				return a.ctx.Err() == nil
			}
			closeNow := a.closeWithAttack(s.conn)
			if o.mute {
				close(s.ended)
			} else {
				go s.read()
			}
			f(i, s)
			select { // the server may be sending the reason
			case <-s.ended:
			case <-time.After(time.Second):
			}
			closeNow()
			<-s.ended
			return a.ctx.Err() == nil
		}))
	})
}

// write sends bytes unchanged. It returns false if the session has ended.
func (s *session) write(b []byte) bool {
	_, err := s.conn.Write(b)
	return err == nil
}

// say sends operations in one frame.
func (s *session) say(ops ...any) bool {
	var text []byte
	for i, op := range ops {
		b, err := json.Marshal(op)
		if err != nil {
			panic(err) // cannot fail, because all operations are ours
		}
		if i > 0 {
			text = append(text, '\n')
		}
		text = append(text, b...)
	}
	return s.write(rig.AppendClientFrame(nil, rig.Fin|rig.OpText, text))
}

type fields = map[string]any

// read reads what the server sends until the connection is closed, and counts the close codes.
func (s *session) read() {
	defer close(s.ended)
	var frames rig.Frames
	buf := make([]byte, 16<<10)
	for {
		n, err := s.in.Read(buf)
		if err == nil {
			err = frames.Feed(buf[:n], s.frame)
		}
		if err != nil {
			if s.a.ctx.Err() == nil && !errors.Is(err, errClosed) {
				s.a.count("cut", 1)
			}
			_ = s.conn.Close()
			return
		}
	}
}

// errClosed means that the server has closed the session.
var errClosed = errors.New("closed")

func (s *session) frame(op byte, p []byte) error {
	switch op {
	case rig.OpClose:
		code := uint16(1005)
		if len(p) >= 2 {
			code = binary.BigEndian.Uint16(p)
		}
		if s.a.ctx.Err() == nil {
			s.a.count(fmt.Sprintf("closed %d", code), 1)
		}
		return errClosed
	case rig.OpText:
		var v answer
		if bytes.HasPrefix(p, []byte(`{"op":"msg"`)) || json.Unmarshal(p, &v) != nil {
			return nil
		}
		if v.Op == "error" {
			s.a.count("error "+v.Code, 1)
		} else if v.Op == "acked" {
			s.a.count("acked", 1)
		}
		select {
		case s.answers <- v:
		default:
		}
	}
	return nil
}

// wait returns the next answer of a kind, or false if none arrives in time.
func (s *session) wait(op string, atMost time.Duration) (answer, bool) {
	t := time.NewTimer(atMost)
	defer t.Stop()
	for {
		select {
		case v := <-s.answers:
			if v.Op == op {
				return v, true
			}
		case <-s.ended:
			return answer{}, false
		case <-t.C:
			return answer{}, false
		}
	}
}
