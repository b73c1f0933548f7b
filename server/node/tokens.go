package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// The bridge knows what is revoked, and the edge knows the tokens of its clients. This file
// connects the two.

// isRevoked reports whether a token is revoked, as far as this node has applied revocations.
func (n *Node) isRevoked(id *auth.Identity) bool {
	return n.bridge.Revoked(bridge.Token{Subject: id.Subject, ID: id.TokenID, IssuedAt: id.IssuedAt})
}

// endRevoked ends the sessions of revoked tokens. The bridge calls it after each revocation that
// this node applies, and after a snapshot. So it also ends sessions that the node accepted before
// it knew of the revocation.
func (n *Node) endRevoked() {
	n.edge.EndSessions(n.isRevoked)
	n.userless.LogAtRevocation()
}

// revocationGate accepts no token until this node knows what was revoked while it was down. A
// node that starts only knows what is on its disk, or nothing.
type revocationGate struct {
	auth.Authenticator
	upToDate func() bool
	// known is set once the node has caught up with revocations. It applies later ones as they are
	// committed.
	known atomic.Bool
}

// unknownRetry is when a client may try again.
const unknownRetry = 200 * time.Millisecond

// Authenticate implements auth.Authenticator.
func (a *revocationGate) Authenticate(ctx context.Context, token string) (*auth.Identity, error) {
	if !a.knows() {
		return nil, &auth.UnavailableError{Message: "this node has just started and does not know yet which tokens were revoked; try again, or connect to another node", RetryAfter: unknownRetry}
	}
	return a.Authenticator.Authenticate(ctx, token)
}

// knows reports whether the node knows the revocations, now or once before. Readiness also needs
// this. A node that was ready refuses nobody because a leader is down.
func (a *revocationGate) knows() bool {
	if !a.known.Load() && a.upToDate() {
		a.known.Store(true)
	}
	return a.known.Load()
}

// knowsRevoked reports whether this node has applied what was revoked before it started.
func (n *Node) knowsRevoked() bool {
	return n.isUp() && n.replication.UpToDate(bridge.RevocationGroup)
}
