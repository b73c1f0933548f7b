package delivery

import (
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/socket"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A socketWriter writes to a subscriber's socket, and keeps the bytes that wait for it and cannot be read from the cache
// again. Its methods are called with Subscriber.mu held, except those that set it up, and awaitWritable. Those for TLS
// are in seal.go.
//
// Invariants:
//  1. A flush sends rest first, then control, and only then new records. So no frame is interrupted by another.
//  2. Both are limited. rest is a part of one frame. The session stops reading while isOverLimit is true, and all frames
//     but answers are added at most once per cursor in a flush, or once each heartbeat.
//  3. If the subscriber is Revocable, the subscription of each record that waits here is in restOf, inFlight or answers.
type socketWriter struct {
	// Set before the first flush.
	raw  syscall.RawConn // nil: every write may block, see writeCopy
	tls  *tls.Conn       // not nil: encrypts what is sent, into sock; see seal
	sock *socket.Conn

	rest    []byte // the rest of a data frame of which the socket took a part
	control []byte // whole frames for this client alone: answers, pongs, live, gap, bye, close
	copied  int    // bytes that a goroutine is writing, see writeCopy
	// restSent counts the bytes that were sent of rest. They stay in memory until all of it is sent.
	restSent int

	restOf *Subscription // the subscription to whose record rest belongs; nil: none
	// inFlight has the subscriptions whose records TLS has encrypted, or a goroutine is writing.
	inFlight []*Subscription
	// answers has an entry for each answer with records in control, until everything is sent.
	answers []*Subscription

	room    *sync.Cond    // signalled when control gets shorter; nil until first used
	allSent chan struct{} // closed when all is sent; nil unless Finish waits
}

const (
	// maxUnsent is how many bytes of answers may wait before the session stops reading.
	maxUnsent = 64 << 10
	// fewUnsent replaces maxUnsent while all clients together exceed the memory limit.
	fewUnsent = 4 << 10
	// smallRest is how many bytes of a frame's rest may be kept in that case.
	smallRest = 16 << 10
)

func (w *socketWriter) init(conn net.Conn) {
	w.raw = socket.Raw(conn)
	if w.raw == nil {
		return
	}
	w.sock, w.tls = socket.Layers(conn)
	if w.sock == nil && w.tls != nil {
		w.raw = nil // This is the TLS of another port, which writes to the socket by itself.
	}
}

// watch makes p watch the socket, if that is possible.
func (w *socketWriter) watch(p *socket.Poller) {
	if w.sock != nil && p.Watch(w.sock) {
		w.raw = socket.Raw(w.sock)
	}
}

// own stops TLS from writing to the socket by itself.
func (w *socketWriter) own() {
	if w.tls != nil && w.sock != nil {
		w.sock.Hold()
	}
}

// mayBlock reports whether every write may block, so that a flush must call writeCopy instead of write.
func (w *socketWriter) mayBlock() bool { return w.raw == nil }

// write sends as much of the pieces as the socket takes at once, and returns how many bytes that was.
func (w *socketWriter) write(out *socket.Writer, pieces []piece) (int, error) {
	for i := range pieces {
		p := &pieces[i]
		for _, b := range [...][]byte{p.head, p.buf, p.tail} {
			if len(b) > 0 {
				out.Add(b)
			}
		}
	}
	return out.Write(w.raw)
}

// awaitWritable blocks until the socket takes bytes again.
func (w *socketWriter) awaitWritable() error { return socket.WaitWritable(w.raw) }

func (w *socketWriter) addFrame(frame []byte) { w.control = append(w.control, frame...) }

func (w *socketWriter) addMessage(proto protocol.Protocol, m protocol.Message) {
	w.control = proto.Append(w.control, m)
}

func (w *socketWriter) addClose(code int, reason string) {
	w.control = wsframe.AppendClose(w.control, code, reason)
}

// addRecords adds an answer with records. answer stands for it in hasBegun, and is nil if no right has to be watched.
func (w *socketWriter) addRecords(frame []byte, answer *Subscription) {
	w.addFrame(frame)
	if answer != nil {
		w.answers = append(w.answers, answer)
	}
}

// keepRest keeps bytes that must be sent before all others. of is nil unless they belong to a subscription.
func (w *socketWriter) keepRest(rest []byte, of *Subscription) { w.rest, w.restOf = rest, of }

// commitRest removes the k bytes of rest that were sent.
func (w *socketWriter) commitRest(k int, whole bool) {
	w.rest, w.restSent = w.rest[k:], w.restSent+k
	if whole {
		w.rest, w.restSent, w.restOf = nil, 0, nil
	}
}

// commitControl removes what was sent of control: k bytes of the piece. A frame that the client's protocol has converted
// is removed as a whole, and what remains of the converted bytes becomes rest.
func (w *socketWriter) commitControl(p *piece, k int, whole bool) {
	used := k
	if p.raw > 0 {
		used = p.raw
		if !whole {
			w.rest = p.from(k)
		}
	}
	// Frames may have been added after those that were sent.
	w.control = w.control[used:]
	if len(w.control) == 0 {
		w.control = nil
	} else if p.raw > maxFlushBytes { // A short frame after a long one would keep the memory of both.
		w.control = slices.Clone(w.control)
	}
	w.wakeReader()
}

// discard empties rest and control.
func (w *socketWriter) discard() { w.control, w.rest, w.restSent, w.restOf = nil, nil, 0, nil }

// isEmpty reports whether rest and control are empty. Encrypted bytes may still wait.
func (w *socketWriter) isEmpty() bool { return len(w.control) == 0 && len(w.rest) == 0 }

// unsent returns how many bytes wait for a flush.
func (w *socketWriter) unsent() int { return len(w.control) + len(w.rest) + w.sealed() }

func (w *socketWriter) kept() Kept {
	k := Kept{Answers: len(w.control), Rest: len(w.rest) + w.restSent, Copied: w.copied}
	if w.tls != nil {
		k.Sealed = w.sealed()
	}
	return k
}

// noteInFlight adds the subscriptions whose records a flush encrypts or copies to inFlight.
func (w *socketWriter) noteInFlight(pieces []piece) {
	if w.restOf != nil {
		w.inFlight = append(w.inFlight, w.restOf)
	}
	for i := range pieces {
		p := &pieces[i]
		if p.c == nil || p.len() == 0 {
			continue
		}
		if n := len(w.inFlight); n == 0 || w.inFlight[n-1] != p.c.sub {
			w.inFlight = append(w.inFlight, p.c.sub)
		}
	}
}

// clearInFlight clears inFlight and answers if all their records were sent.
func (w *socketWriter) clearInFlight() {
	if w.inFlight == nil && w.answers == nil || w.sealed() > 0 {
		return
	}
	w.inFlight = nil
	if w.isEmpty() {
		w.answers = nil
	}
}

// hasBegun reports whether bytes that cannot be taken back belong to a subscription that matches.
func (w *socketWriter) hasBegun(matches func(*Subscription) bool) bool {
	return w.restOf != nil && matches(w.restOf) || slices.ContainsFunc(w.inFlight, matches) || slices.ContainsFunc(w.answers, matches)
}

// isOverLimit reports whether the client must take some answers before the session reads on.
func (w *socketWriter) isOverLimit(node *limits.State) bool {
	return len(w.control) > maxUnsent || len(w.control) > fewUnsent && node.Full()
}

// awaitRoom blocks the session's reader until wakeReader is called. Meanwhile it releases mu, which is Subscriber.mu.
func (w *socketWriter) awaitRoom(mu *sync.Mutex) {
	if w.room == nil {
		w.room = sync.NewCond(mu)
	}
	w.room.Wait()
}

// wakeReader is called when control has become shorter or the connection ends.
func (w *socketWriter) wakeReader() {
	if w.room != nil {
		w.room.Broadcast()
	}
}

// notifyAllSent returns a channel that signalAllSent closes.
func (w *socketWriter) notifyAllSent() <-chan struct{} {
	w.allSent = make(chan struct{})
	return w.allSent
}

// signalAllSent is called when the last bytes of an ending connection have been sent or discarded.
func (w *socketWriter) signalAllSent() {
	if w.allSent != nil {
		close(w.allSent)
		w.allSent = nil
	}
}
