package door

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// The retries of a slow crowd once cut each handshake after its signature, so that nobody got in for a minute.
func TestAnsweredHandshakesAreCutLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g gate
		g.init(&limits.Limits{Handshakes: 2})
		answered, silent := new(net.TCPConn), new(net.TCPConn)
		g.begin(answered)
		g.answer(answered)
		g.begin(silent)
		time.Sleep(minHandshakeAge)
		for i, want := range []net.Conn{silent, answered, nil} {
			if cut, ok := g.begin(new(net.TCPConn)); cut != want || ok != (want != nil) {
				t.Errorf("connection %d cuts %p and is accepted: %v; want to cut %p", i, cut, ok, want)
			}
		}
	})
}
