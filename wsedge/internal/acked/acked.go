// Package acked makes a read wait for the publishes that its node has acknowledged, so that apps read their writes.
package acked

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/publish"
)

// IsNeededBy reports whether a sub must wait. Other subs promise nothing at `live`, and get a late record afterwards.
func IsNeededBy(op *protocol.Op) bool {
	return op.State || op.StartsInKafka() || op.History != 0 && !op.Resumed
}

const (
	// maxWait is how long the ops that queue on one connection may wait in total.
	maxWait = time.Second
	// blockedRead is how long a read from a socket takes at least if the client has not sent its bytes yet.
	blockedRead = 100 * time.Microsecond
)

// An Input is what is known about the arrival of a connection's current op. Ops are carried out one after the other, so
// without it the waits of many lists would add up on a node that lags. One goroutine uses it at a time.
type Input struct {
	arrived int64         // The op was there at this time, by mono.Now, so it need not wait for later acknowledgements.
	waited  time.Duration // The ops before it have waited this long since the connection was last idle.
}

// Now returns the Input of a request that has just arrived.
func Now() *Input { return &Input{arrived: mono.Now()} }

// Read notes a read from the connection that began at a time, by mono.Now, and has just returned n bytes.
func (in *Input) Read(began int64, n int) {
	now := mono.Now()
	if n == 0 || time.Duration(now-began) >= blockedRead {
		in.waited = 0
	}
	if n > 0 {
		in.arrived = now
	}
}

// Await returns when the node has the subject's records that it had acknowledged when the op arrived, or after a second
// at the latest. The caller must hold no CPU permit, unless ctx releases it.
func (in *Input) Await(ctx context.Context, backend publish.Backend, subject *protocol.Subject) {
	var key []byte
	if subject.Kind == protocol.KeySubject {
		key = subject.Key
	}
	began := mono.Now()
	ctx, cancel := waitctx.WithTimeout(ctx, maxWait-in.waited)
	defer cancel()
	backend.AwaitAcked(ctx, subject.Topic, key, time.Duration(began-in.arrived))
	in.waited += time.Duration(mono.Now() - began)
}
