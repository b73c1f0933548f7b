package cpushare

import (
	"runtime"
	"sync/atomic"
	"time"
)

// maxHandshakeHold is several times as long as a signature with an RSA key of 4,096 bits takes on a busy core.
const maxHandshakeHold = 200 * time.Millisecond

// A Share is the part of a node's cores that clients get for connecting. Any goroutine may use it.
type Share struct {
	// Handshakes has the permits for TLS handshakes.
	Handshakes *Pool

	waiting [numKinds]atomic.Int64
}

// New returns a Share of half of the cores.
func New() *Share {
	half := max(1, runtime.GOMAXPROCS(0)/2)
	return &Share{Handshakes: NewPool(half, maxHandshakeHold)}
}

// A Kind is a kind of work for which clients wait.
type Kind int

const (
	Handshake Kind = iota
	numKinds
)

// Waiting returns the number of clients that wait for a kind of work. Whoever makes a client wait adds it.
func (s *Share) Waiting(kind Kind) *atomic.Int64 { return &s.waiting[kind] }
