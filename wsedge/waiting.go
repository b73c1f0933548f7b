package wsedge

import (
	"context"
	"sync/atomic"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/cpushare"
)

// This file tells operators how many clients wait, and for what.

// waitingFor returns the gauges of tidewire_clients_waiting, by label.
func (srv *Server) waitingFor() map[string]*atomic.Int64 {
	return map[string]*atomic.Int64{
		"handshake":    srv.cpu.Waiting(cpushare.Handshake),
		"request":      srv.cpu.Waiting(cpushare.Request),
		"token":        srv.cpu.Waiting(cpushare.Token),
		"subscription": srv.cpu.Waiting(cpushare.Subscription),
		"webhook":      &srv.questions,
	}
}

// Waiting returns how many connections and requests wait now, by what they wait for: handshake, request, token,
// subscription, webhook or replay. Any goroutine may call it.
func (srv *Server) Waiting() map[string]int64 {
	waiting := map[string]int64{"replay": srv.delivery.Stats().Waiting}
	for what, count := range srv.waitingFor() {
		waiting[what] = count.Load()
	}
	return waiting
}

// A countedDecider counts the questions that are not answered yet.
type countedDecider struct {
	auth.Decider
	questions *atomic.Int64
}

func (d countedDecider) Decide(ctx context.Context, q auth.Question) (auth.Decision, error) {
	d.questions.Add(1)
	defer d.questions.Add(-1)
	return d.Decider.Decide(ctx, q)
}
