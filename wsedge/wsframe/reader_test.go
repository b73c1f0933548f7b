package wsframe

import (
	"bufio"
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode/utf8"

	"github.com/coder/websocket"
)

// heard is what a reader got from the bytes of a client.
type heard struct {
	messages []string // kind and text
	pings    []string
	code     int // of the close frame that answers it; 0: none
	err      error
}

// stream is what a client has sent, and what our reader got from it.
type stream struct {
	io.Reader
	heard
	cutOff bool // in the middle of a message
	// alike is the number of messages after which the library goes wrong; negative: it does not.
	alike int
}

func (s *stream) Frame() {}
func (s *stream) Control(kind byte, payload []byte) {
	if kind == Ping {
		s.pings = append(s.pings, string(payload))
	}
}

// read reads everything with our reader.
func read(from io.Reader, deflate bool) *stream {
	s := &stream{Reader: from, alike: -1}
	r := new(Reader)
	r.Reset(s, deflate)
	for {
		var kind byte
		if kind, s.err = r.Next(); s.err == nil && kind != 0 {
			var b []byte
			in := r.inflater
			if b, s.err = io.ReadAll(r); s.err == nil {
				s.messages = append(s.messages, fmt.Sprintf("%x %s", kind, b))
			}
			// The library takes what follows a final block for the next message or frame (RFC 7692, section 7.2.3.4).
			if s.alike < 0 && in != nil && s.err == nil && (in.tail < len(inflateTail) || in.in.Buffered() > 0) {
				s.alike = len(s.messages)
			}
		}
		if s.err != nil {
			break
		}
	}
	// It also accepts a control frame whose length has more bytes than it needs (RFC 6455, section 5.2).
	if head := r.ahead[r.begin:r.end]; s.alike < 0 && len(head) > 1 && head[0]&isControl != 0 && head[1]&^isMasked > maxSmall {
		s.alike = len(s.messages)
	}
	unread, _ := io.ReadAll(from)
	rest := int64(len(unread) + r.Buffered())
	s.cutOff = errors.Is(s.err, io.ErrUnexpectedEOF) || r.left > rest || !r.last && rest == 0
	var broken ProtocolError
	var closed *Closed
	if errors.As(s.err, &broken) {
		s.code = 1002
	} else if errors.As(s.err, &closed) {
		s.code = closed.Code
	}
	return s
}

// theirs reads everything with the WebSocket library that the node used before.
func theirs(t *testing.T, sent []byte, deflate bool) *heard {
	h := new(heard)
	req := httptest.NewRequest(http.MethodGet, "/", nil)
	for k, v := range map[string]string{"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==", "Sec-WebSocket-Extensions": "permessage-deflate"} {
		req.Header.Set(k, v)
	}
	var opts websocket.AcceptOptions
	if deflate {
		opts.CompressionMode = websocket.CompressionNoContextTakeover
	}
	conn := &answers{r: bytes.NewReader(sent)}
	ws, err := websocket.Accept(hijacked{httptest.NewRecorder(), conn}, req, &opts)
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	ws.SetReadLimit(-1)
	for {
		kind, b, err := ws.Read(t.Context())
		if err != nil {
			h.err = err
			break
		}
		h.messages = append(h.messages, fmt.Sprintf("%x %s", fin|byte(kind), b))
	}
	for b := conn.w.Bytes(); len(b) > 0; b = b[Len(b):] {
		switch p := Payload(b[:Len(b)]); {
		case b[0] == Pong:
			h.pings = append(h.pings, string(p))
		case b[0] == Close && len(p) > 1:
			h.code = int(p[0])<<8 | int(p[1])
		}
	}
	return h
}

type hijacked struct {
	http.ResponseWriter
	conn *answers
}

func (h hijacked) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return h.conn, bufio.NewReadWriter(bufio.NewReader(h.conn), bufio.NewWriter(h.conn)), nil
}

type answers struct {
	net.Conn
	r io.Reader
	w bytes.Buffer
}

func (a *answers) Read(p []byte) (int, error)  { return a.r.Read(p) }
func (a *answers) Write(p []byte) (int, error) { return a.w.Write(p) }
func (a *answers) Close() error                { return nil }
func (a *answers) SetDeadline(time.Time) error { return nil }

// agree fails unless our reader gets the same as the library, in whatever pieces the bytes arrive.
func agree(t *testing.T, sent []byte, deflate bool) {
	t.Helper()
	want := theirs(t, sent, deflate)
	for name, from := range map[string]io.Reader{"at once": bytes.NewReader(sent), "by the byte": iotest.OneByteReader(bytes.NewReader(sent)), "in halves": iotest.HalfReader(bytes.NewReader(sent))} {
		got, theirs := read(from, deflate), *want
		if n := len(got.messages); got.cutOff && len(theirs.messages) == n+1 {
			theirs.messages = theirs.messages[:n] // the library takes such a message for complete
		}
		if c, ok := errors.AsType[websocket.CloseError](theirs.err); ok && strings.ContainsRune(c.Reason, utf8.RuneError) {
			// RFC 6455, section 8.1, demands UTF-8. The library replaces other bytes, so the reasons then differ.
			if closed, ok := errors.AsType[*Closed](got.err); !ok || closed.Reason != c.Reason {
				theirs.code = 1002
			}
		}
		if got.alike >= 0 || strings.Contains(theirs.err.Error(), "not read to completion") { // the library fails at fragments after the last block, and our reader accepts them
			n := min(len(got.messages), len(theirs.messages))
			if got.alike >= 0 {
				n = min(n, got.alike)
			}
			got.messages, got.pings, got.code, theirs.messages = got.messages[:n], theirs.pings, theirs.code, theirs.messages[:n]
		}
		if strings.Join(got.messages, "\n") != strings.Join(theirs.messages, "\n") || strings.Join(got.pings, "\n") != strings.Join(theirs.pings, "\n") || theirs.code != 0 && got.code != theirs.code {
			t.Fatalf("%s, deflate %v: %x\ngot  %.300q %.100q %d %v\nwant %.300q %.100q %d %v", name, deflate, sent, got.messages, got.pings, got.code, got.err, theirs.messages, theirs.pings, theirs.code, theirs.err)
		}
	}
}

// said returns random frames of a client, some of them invalid.
func said(r *rand.Rand, deflate bool) (all []byte) {
	frame := func(head byte, payload string) {
		at := len(all)
		all = AppendHead(all, head, len(payload))
		all[at+1] |= isMasked
		mask := [4]byte{byte(r.Uint32()), byte(r.Uint32()), 0, 7}
		all = append(all, mask[:]...)
		for i := range len(payload) {
			all = append(all, payload[i]^mask[i%4])
		}
	}
	for range 1 + r.IntN(6) {
		text := strings.Repeat(fmt.Sprint(r.Uint32()), r.IntN(1<<r.IntN(11)))
		head := byte(1 + r.IntN(2))
		if deflate && r.IntN(2) == 0 {
			var b bytes.Buffer
			w, _ := flate.NewWriter(&b, 1+r.IntN(9))
			_, _ = io.WriteString(w, text)
			_ = w.Flush()
			text, head = strings.TrimSuffix(b.String(), inflateTail), head|rsv1
		}
		for r.IntN(3) == 0 {
			n := r.IntN(len(text) + 1)
			frame(head, text[:n])
			text, head = text[n:], 0
			if r.IntN(3) == 0 {
				frame(byte(Ping+r.IntN(2)), text[:min(len(text), r.IntN(126))])
			}
		}
		frame(fin|head, text)
		switch r.IntN(12) {
		case 0:
			frame(Close, []string{"", "\x03\xe8bye", "\x03\xec", "\x0f", "\x0f\xa0", "\x03\xf7", "\x03\xeb\xb2"}[r.IntN(7)])
		case 1:
			all[r.IntN(len(all))] ^= 1 << r.IntN(8)
		case 2:
			frame(byte(r.Uint32()), text)
		}
	}
	return all[:len(all)-r.IntN(2)*r.IntN(len(all))]
}

// Whatever clients send, our reader gets the same messages and pings as the library, and answers
// with the same close code.
func TestReaderAgreesWithTheLibrary(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 600 {
		agree(t, said(r, i%2 == 0), i%2 == 0)
	}
}

func FuzzReader(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range 20 {
		f.Add(said(r, i%2 == 0), i%2 == 0)
	}
	const mask, finalBlock = "\x00\x00\x00\x00", "\xf3\x48\xcd\xc9\xc9\x07\x00\x00"
	f.Add([]byte(strings.Repeat("\xc1\x88"+mask+finalBlock, 2)), true)
	f.Add([]byte("\xc1\xfe\x10\x02"+mask+"\x03"+strings.Repeat("\x00", 4097)+"\x81\x80"+mask), true)
	f.Add([]byte("\x89\xfe\x00\x01"+mask+"a"), false)
	f.Add([]byte("\x88\x83"+mask+"\x03\xeb\xb2"), false)
	f.Fuzz(func(t *testing.T, sent []byte, deflate bool) { agree(t, sent, deflate) })
}

// The library is no model for these, see read.
func TestMessagesThatEndWithAFinalBlock(t *testing.T) {
	hello := "\xc1\x88\x00\x00\x00\x00\xf3\x48\xcd\xc9\xc9\x07\x00\x00"
	if got := read(strings.NewReader(hello+hello), true); fmt.Sprint(got.messages) != "[81 Hello 81 Hello]" || got.err != io.EOF {
		t.Errorf("%q, %v", got.messages, got.err)
	}
}
