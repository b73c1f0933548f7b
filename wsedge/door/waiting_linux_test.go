package door

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// connectTCP returns both ends of a real connection, which the door has accepted.
func (d *secureDoor) connectTCP(t *testing.T) (ours, theirs net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ours, err = net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	theirs, err = ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	d.port.Put(theirs)
	return ours, theirs
}

func TestNothingIsSignedForAClientThatHasGone(t *testing.T) {
	until := wait.Within(time.Minute)
	d := newSecureDoor(t, limits.Limits{HandshakeTimeout: time.Hour}, nil)
	permit := d.occupy()
	ours, theirs := d.connectTCP(t)
	d.clients.Go(func() { d.visit(ours, d.client) })
	until(t, "the client to wait", func() bool { return d.waiters() == 1 })
	ours.Close()
	until(t, "its end to arrive", func() bool { return hasHungUp(theirs) })
	permit.Release()
	until(t, "the connection to be closed", func() bool { return d.Connections() == 0 })
	if signed, _ := d.key.counts(); signed != 0 {
		t.Errorf("%d signatures", signed)
	}
	ours, _ = d.connectTCP(t)
	if !d.visit(ours, d.client) {
		t.Error("a client that stays did not get in")
	}
}

// A request for a session whose client has left while it waited is not served.
func TestNoSessionForAClientThatHasGone(t *testing.T) {
	until := wait.Within(time.Minute)
	d := newSecureDoor(t, limits.Limits{HandshakeTimeout: time.Hour}, nil)
	d.tls = nil
	for _, hasGone := range []bool{true, false} {
		permit := d.occupy()
		ours, theirs := d.connectTCP(t)
		defer ours.Close()
		_, _ = io.WriteString(ours, "GET /ws HTTP/1.1\r\n\r\n")
		until(t, "the client to wait", func() bool { return d.waiters() == 1 })
		want := "in"
		if hasGone {
			socket.CloseWrite(ours) // It could still read an answer.
			until(t, "its end to arrive", func() bool { return hasHungUp(theirs) })
			want = ""
		}
		time.Sleep(sched.MinClientTimeout)
		permit.Release()
		if answer, _ := io.ReadAll(ours); string(answer) != want {
			t.Errorf("the answer is %q, want %q", answer, want)
		}
	}
}
