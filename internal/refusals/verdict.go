package refusals

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// A Verdict says that most clients are refused. Its numbers come from a sample, so the true ones may be higher.
type Verdict struct {
	Refusal      // It is the most frequent one.
	Clients  int // These are the refused users and addresses.
	Attempts int
	// IsAboutNewClients means that those who connected earlier, and are still served, outnumber the refused.
	IsAboutNewClients bool
}

// Load is what a node serves at the moment. It includes the clients that have been quiet for longer than Window.
type Load struct{ Connections, Subscriptions int }

// Decide returns a verdict if most of all clients are refused, or else if most new ones are. Otherwise it returns nil.
func (t *Tracker) Decide(load Load, now time.Duration) *Verdict {
	t.mu.Lock()
	defer t.mu.Unlock()
	var refused []*entry
	served := 0
	for i := range t.entries {
		switch e := &t.entries[i]; {
		case !e.isLive(now):
		case e.attempts == 0:
			served++
		case now-e.first >= Grace:
			refused = append(refused, e)
		}
	}
	// The load counts all clients, so it shrinks to the scale of the sample.
	scale := t.clientsPerEntry(now)
	load.Connections = int(math.Ceil(float64(load.Connections) / scale))
	load.Subscriptions = int(math.Ceil(float64(load.Subscriptions) / scale))
	v := t.compare(refused, served, load, math.MaxInt)
	if v == nil {
		refused = slices.DeleteFunc(refused, func(e *entry) bool { return t.isStale(e, now) })
		v = t.compare(refused, served, load, maxConnected)
		if v != nil {
			v.IsAboutNewClients = true
		}
	}
	t.isRaised = v != nil
	return v
}

// isStale reports whether a refusal may be that of a forgotten tab, and so does not show how a new client would fare.
// Such tabs pile up, because they retry without end, while a client that is served asks only once.
func (t *Tracker) isStale(e *entry, now time.Duration) bool {
	isOld := now-e.first >= Window
	switch e.refusal.Reason {
	case Expired:
		// If no app gets a fresh token, the connected ones expire too, and then most of all clients are refused.
		return true
	case NoToken, Permission, WebhookDenies: // The user may have logged out, or lost the permission.
		return isOld
	case Signature, Issuer, Audience, NotYetValid, OtherToken: // With a wrong setting no later token would be valid.
		return isOld && t.validTokens != e.validTokens
	}
	return false
}

// compare returns a verdict if the refused outnumber both those who were served lately and those who are connected. Of
// the latter, at most connectedLimit count.
func (t *Tracker) compare(refused []*entry, served int, load Load, connectedLimit int) *Verdict {
	v := &Verdict{Clients: len(refused), Refusal: mostFrequent(refused)}
	counted, mayBeProxy := 0, false
	for _, e := range refused {
		v.Attempts += e.attempts
		if t.hasServed && !e.isInternal {
			counted += min(e.attempts, maxRetries)
			continue
		}
		counted += e.attempts
		mayBeProxy = mayBeProxy || !e.hasUser
	}
	connected := load.Connections
	if v.Access != (Access{}) { // These clients stay connected, without subscriptions or with others.
		connected = min(load.Connections, load.Subscriptions) - v.Clients
	}
	served = max(served, min(connected, connectedLimit))
	needed := MinRefusals
	if t.isRaised {
		needed /= 2
	}
	if counted >= needed && (v.Clients > served || mayBeProxy && served <= maxServedBesideFew) {
		return v
	}
	return nil
}

// clientsPerEntry estimates for how many recent clients an entry stands. It is the inverse of the chance that one more
// client would enter the sample, for which it needs a free slot, or a lower hash than the slot has.
func (t *Tracker) clientsPerEntry(now time.Duration) float64 {
	chances := 0.0
	for i := range t.entries {
		if e := &t.entries[i]; e.isLive(now) {
			chances += float64(e.hash) / math.MaxUint64
		} else {
			chances++
		}
	}
	return slots / chances
}

// mostFrequent returns the refusal of most clients: first by its reason, and then by its text.
func mostFrequent(refused []*entry) (best Refusal) {
	byReason, byText := map[Reason]int{}, map[Refusal]int{}
	for _, e := range refused {
		weight := min(e.attempts, MinRefusals)
		byReason[e.refusal.Reason] += weight
		byText[e.refusal] += weight
	}
	for _, e := range refused {
		r := e.refusal
		if cmp.Or(cmp.Compare(byReason[r.Reason], byReason[best.Reason]), cmp.Compare(byText[r], byText[best])) > 0 {
			best = r
		}
	}
	return best
}
