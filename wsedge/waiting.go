package wsedge

import "github.com/tidewire/tidewire/internal/sched"

// This file tells operators how many clients wait, and for what.

// waitingFor returns the gauges of tidewire_clients_waiting, by label.
func (srv *Server) waitingFor() map[string]func() int64 {
	in := func(class sched.Class) func() int64 {
		return func() int64 { return srv.cpu.Waiting(class) }
	}
	return map[string]func() int64{
		"handshake":    srv.cpu.NewConnections.Load,
		"request":      in(sched.Request),
		"token":        in(sched.Token),
		"subscription": func() int64 { return srv.cpu.Waiting(sched.FirstOps) + srv.cpu.Waiting(sched.Subscription) },
		"webhook":      srv.deciderLoad.questions.Load,
	}
}

// Waiting returns how many connections and requests wait now, by what they wait for: handshake, request, token,
// subscription, webhook or replay. Any goroutine may call it.
func (srv *Server) Waiting() map[string]int64 {
	waiting := map[string]int64{"replay": srv.delivery.Stats().Waiting}
	for what, count := range srv.waitingFor() {
		waiting[what] = count()
	}
	return waiting
}
