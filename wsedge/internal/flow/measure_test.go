package flow

import "testing"

// aLink has a Window whose first probe has found a round trip of 100 ms, so that its target is 600 ms.
type aLink struct {
	Window
	now int64
}

func newLink() *aLink {
	l := &aLink{now: 1000}
	l.Start(l.now)
	l.answer(l.AppendPing(nil, l.now), 100)
	return l
}

func (l *aLink) answer(ping []byte, delay int64) {
	l.now += delay
	l.Pong(ping, l.now)
}

// send sends bytes, and returns the ping after them.
func (l *aLink) send(n int64) []byte {
	l.Sent(int(n), l.now)
	return l.AppendPing(nil, l.now)
}

// On a link that loses packets, a window that shrank at each retransmission would leave the link idle.
func TestOneLatePongDoesNotShrinkTheWindow(t *testing.T) {
	l := newLink()
	size := l.size
	first := l.send(size)
	l.now += 100
	second := l.send(1)
	l.answer(first, 1100)
	if l.size != size {
		t.Errorf("one late pong has changed the size from %d to %d", size, l.size)
	}
	l.answer(second, 100)
	if l.size > size*2/3 {
		t.Errorf("the second one has changed it from %d to %d", size, l.size)
	}
}

// A window that has grown on a fast link holds many seconds of a slow one.
func TestOverduePongClosesALargeWindow(t *testing.T) {
	l := newLink()
	l.answer(l.send(100_000), 100)
	l.send(10_000)
	if l.Room(l.now+500) == 0 || l.Room(l.now+1000) > 0 {
		t.Errorf("the room is %d after half a second, and %d after a second", l.Room(l.now+500), l.Room(l.now+1000))
	}
}

// No pong could be overdue otherwise, until a third of that window was sent.
func TestLargeWindowPingsEachSecond(t *testing.T) {
	l := newLink()
	l.answer(l.send(1_000_000), 100)
	l.AppendPing(nil, l.now)
	l.Sent(10_000, l.now)
	if l.ShouldPing(l.now+500) || !l.ShouldPing(l.now+1000) {
		t.Errorf("ShouldPing is %v after half a second, and %v after a second", l.ShouldPing(l.now+500), l.ShouldPing(l.now+1000))
	}
}
