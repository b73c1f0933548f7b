package attack

import (
	"crypto/rand"
	"crypto/tls"
	"net"
	"time"
)

// clusterPort sends to the cluster port what a stranger can send: random bytes, nothing at all, TLS
// without a proof, and recorded data of other connections.
func clusterPort(a *attacker) {
	said := a.Recorded
	if len(said) == 0 {
		said = [][]byte{ownHandshake(a)}
	}
	const workers, rate = 20, 200
	a.side(workers, func(w int) {
		kind := w
		a.pace(rate/workers, one(func() bool {
			c, err := a.dial(a.Cluster[kind%len(a.Cluster)], false)
			if err != nil {
				return a.ctx.Err() == nil
			}
			kind++
			switch stop := a.closeWithAttack(c); kind % 4 {
			case 0: // random bytes
				b := make([]byte, 4096)
				_, _ = rand.Read(b) // cannot fail
				_, _ = c.Write(b)
				a.count("rubbish", 1)
				lookThenClose(c, stop)
			case 1: // nothing, until the node closes the connection
				a.count("silent", 1)
				time.AfterFunc(4*time.Second, stop)
			case 2: // recorded data, all at once
				_, _ = c.Write(said[kind/4%len(said)])
				a.count("said again", 1)
				lookThenClose(c, stop)
			case 3: // TLS, and then a wrong proof
				_ = c.SetDeadline(time.Now().Add(time.Second))
				t := tls.Client(c, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13})
				if t.HandshakeContext(a.ctx) == nil {
					a.count("TLS without a proof", 1)
					b := make([]byte, 1000)
					_, _ = rand.Read(b) // cannot fail
					_, _ = t.Write(b)
				}
				lookThenClose(c, stop)
			}
			return a.ctx.Err() == nil
		}))
	})
}

// lookThenClose gives the server a moment to answer, and closes the connection.
func lookThenClose(c net.Conn, stop func()) {
	_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
	var b [256]byte
	_, _ = c.Read(b[:])
	stop()
}

// ownHandshake returns what a stranger sends in a TLS handshake with the cluster port, and after
// it.
func ownHandshake(a *attacker) []byte {
	for _, addr := range a.Cluster {
		c, err := a.dial(addr, false)
		if err != nil {
			continue
		}
		stop := a.closeWithAttack(c)
		rec := &recorder{Conn: c}
		_ = c.SetDeadline(time.Now().Add(2 * time.Second))
		t := tls.Client(rec, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13})
		if t.HandshakeContext(a.ctx) == nil {
			_, _ = t.Write(make([]byte, 100))
		}
		stop()
		if len(rec.said) > 0 {
			return rec.said
		}
	}
	return nil
}

// recorder is a connection that records what is written to it.
type recorder struct {
	net.Conn
	said []byte
}

func (r *recorder) Write(b []byte) (int, error) {
	r.said = append(r.said, b...)
	return r.Conn.Write(b)
}
