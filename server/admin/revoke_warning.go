package admin

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/server/health"
)

const (
	// revokeWarningTimeout limits how long a silent voter delays the answer to a revocation that is already committed.
	revokeWarningTimeout = 500 * time.Millisecond
	// revokeWarningTTL keeps a script that revokes many users from fetching every voter's status for each.
	revokeWarningTTL = time.Second
)

// A revokeWarner finds the nodes on which a revoked user may go on, because their tokens name nobody.
type revokeWarner struct {
	status func(context.Context) health.Cluster
	cached atomic.Pointer[revokeWarning]
}

type revokeWarning struct {
	text string
	at   time.Time
}

// warning returns what this node and the voters that answer report, or nothing.
func (r *revokeWarner) warning(ctx context.Context) string {
	if cached := r.cached.Load(); cached != nil && time.Since(cached.at) < revokeWarningTTL {
		return cached.text
	}
	// Other requests use the result too, so a client that leaves must not cut it short.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeWarningTimeout)
	defer cancel()
	var nodes []string
	var text string
	for _, n := range r.status(ctx).Nodes {
		for _, w := range n.Warnings {
			if w.Kind == health.NoUser {
				nodes, text = append(nodes, string(n.Node)), w.Message
			}
		}
	}
	if len(nodes) > 0 {
		text = "the user may still have access. On " + strings.Join(nodes, ", ") + ", " + text
	}
	r.cached.Store(&revokeWarning{text: text, at: time.Now()})
	return text
}
