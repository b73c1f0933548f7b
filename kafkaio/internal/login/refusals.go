package login

import (
	"slices"
	"time"
)

// This file decides when a refused credential may be tried again. It has no clock and no lock.

// A schedule makes a pause a multiple of the time for which a credential has been refused. So brief
// trouble at a server causes a brief pause, however many connections have met it.
type schedule struct {
	first, longest time.Duration
	factor         int
}

var (
	// briefPauses follow refusals that are not known to count towards a lockout.
	briefPauses = schedule{2 * time.Second, time.Minute, 2}
	// passwordPauses follow a password that a directory may have checked. The answer is often the same if
	// the directory is down, so a pause is no longer than the trouble before it.
	passwordPauses = schedule{10 * time.Second, 5 * time.Minute, 1}
	// clientSecretPauses follow an OAuth client secret. Providers seldom lock a client.
	clientSecretPauses = schedule{5 * time.Second, time.Minute, 1}
	// keyPauses follow a KDC's answer that the key is wrong, which is certain, and counts. The factor is the
	// lowest that keeps three nodes below ten wrong keys in 15 minutes, a common lockout policy.
	keyPauses = schedule{time.Minute, time.Hour, 3}
)

// A pause is the progress through a schedule.
type pause struct {
	Since  time.Time     `json:"since"` // It is the time of the first refusal after the last success.
	Length time.Duration `json:"length"`
	Until  time.Time     `json:"until"`
}

func (p *pause) extend(s schedule, now time.Time) {
	if p.Since.IsZero() {
		p.Since = now
	}
	// The last pause limits the next, because a time without attempts says nothing about the credential.
	lasted := min(now.Sub(p.Since), 2*p.Length)
	p.Length = min(max(time.Duration(s.factor)*lasted, s.first), s.longest)
	p.Until = now.Add(p.Length)
}

// maxRefusingServers limits how many servers are remembered.
const maxRefusingServers = 1024

// refusals is what servers have answered to one credential. Its exported fields are stored.
//
// The servers that have refused it share one pause, and all others a second one, which only a refusal
// from one of them extends. So a faulty broker cannot keep a node from the healthy ones, and the
// attempts with a wrong credential do not grow with the number of brokers.
type refusals struct {
	Servers      []string `json:"servers"`   // the servers whose last answer was a refusal
	ServersPause pause    `json:"refusers"`  // the pause before the next attempt at one of Servers
	OthersPause  pause    `json:"others"`    // the pause before the next attempt at any other server
	Restarted    bool     `json:"restarted"` // whether a restart has already ended a pause

	acceptedAt time.Time
}

// isRefused reports whether there was a refusal after the last success.
func (r *refusals) isRefused() bool { return !r.ServersPause.Since.IsZero() }

// next returns when server may be asked.
func (r *refusals) next(server string) time.Time {
	if slices.Contains(r.Servers, server) {
		return r.ServersPause.Until
	}
	return r.OthersPause.Until
}

func (r *refusals) refuse(server string, s schedule, now time.Time) {
	isFirst := !r.isRefused()
	r.ServersPause.extend(s, now)
	if slices.Contains(r.Servers, server) {
		return
	}
	r.Servers = append(r.Servers[max(0, len(r.Servers)+1-maxRefusingServers):], server)
	// If a credential has worked so far, a single refusal may be the fault of the server.
	if !isFirst || r.acceptedAt.IsZero() {
		r.OthersPause.extend(s, now)
		r.OthersPause.Until = now.Add(r.OthersPause.Length * 3 / 4) // The next attempt should go to another server.
	}
}

func (r *refusals) accept(server string, now time.Time) {
	after := refusals{acceptedAt: now}
	if !slices.Contains(r.Servers, server) {
		// The credential is right, but the servers that have refused it may still be faulty.
		after.Servers, after.ServersPause.Until = r.Servers, earlier(r.ServersPause.Until, now.Add(briefPauses.first))
	}
	*r = after
}

// restart ends the pause once, for an operator who has repaired the account or changed the password. A
// restart loop gets no further attempts.
func (r *refusals) restart(now time.Time) {
	for _, p := range []*pause{&r.ServersPause, &r.OthersPause} {
		limit := now
		if r.Restarted {
			limit = now.Add(p.Length) // The clock may have been set back.
		}
		p.Until = earlier(p.Until, limit)
	}
	r.Restarted = true
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
