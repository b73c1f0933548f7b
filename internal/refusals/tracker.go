// Package refusals decides whether a node refuses most of its clients, or most new ones, and why. The edge reports whom it
// serves and whom it refuses, and the node asks for the verdict every few seconds.
//
// It counts clients instead of requests, so that an app that retries in a loop does not outweigh the others. A refusal
// is forgotten when its client is served, so that an expired token that is renewed leaves no trace. The package has no
// clock and no goroutine, and its memory is fixed.
package refusals

import (
	"net/netip"
	"strings"
	"sync"
	"time"
)

const (
	// Window is how long a client counts after its last request.
	Window = time.Minute
	// Grace is how long a refused client has to succeed, for example with a new token, before it counts.
	Grace = 10 * time.Second
	// MinRefusals is how many refusals a verdict needs. Half as many keep it, so that it does not flap.
	MinRefusals = 10
	// maxRetries is how many refusals count for a client on the internet. One or two strangers in a loop can therefore
	// not raise a verdict on a quiet node, and one cannot keep it.
	maxRetries = MinRefusals/2 - 1
	// maxServedBesideFew applies if the refusals come from few internal addresses. Those may be a proxy with many apps,
	// or one app in a loop, and only the number of served clients tells them apart.
	maxServedBesideFew = 5
	// maxConnected limits the weight of clients that connected earlier, in the verdict about new clients. They would hide
	// for hours that nobody else can connect, as after a certificate has expired.
	maxConnected = 100
	// slots is the size of the sample of clients.
	slots = 2048
	// maxDetail limits a text that a client has chosen, in bytes.
	maxDetail = 120
)

// A Client is told from others by its user, or else by its address.
type Client struct {
	Addr netip.Addr // All clients without a valid address count as one.
	User string     // It is empty unless a valid token names it.
}

// An Access is what a client asks a permission for.
type Access struct {
	Topic     string
	IsPublish bool
}

// A Refusal is the reason why one request has failed.
type Refusal struct {
	Reason Reason
	Detail string // It may come from the client, and must hold no secret.
	Access Access // It is zero if the client was refused as a whole.
}

// An entry is the last outcome for one client.
type entry struct {
	hash        uint64
	refusal     Refusal // It is zero if the client was served.
	attempts    int     // These are the refusals since the client was last served.
	first, last time.Duration
	validTokens uint64 // This is the Tracker's count at the first refusal.
	isInternal  bool   // This is about the address of the last refusal.
	hasUser     bool
}

func (e *entry) isLive(now time.Duration) bool { return e.hash != 0 && now-e.last < Window }

// A Tracker keeps a sample of the recent clients. Any goroutine may use it, and a nil Tracker ignores all reports. All
// times are readings of one monotonic clock.
type Tracker struct {
	mu          sync.Mutex
	entries     [slots]entry
	validTokens uint64 // This counts the calls of Authenticated.
	isRaised    bool
	hasServed   bool // Until then nothing shows that the settings work, so even one refused app is worth a verdict.
}

// entryOf returns a client's entry, or nil if the client is not in the sample. Of two clients with the same slot, the one
// with the lower hash has it. So the sample does not prefer those who ask most often.
func (t *Tracker) entryOf(c Client, now time.Duration) *entry {
	hash := c.hash()
	e := &t.entries[hash%slots]
	if !e.isLive(now) || hash < e.hash {
		*e = entry{hash: hash}
	}
	if e.hash != hash {
		return nil
	}
	return e
}

// Refused reports a refusal. One without a reason is ignored.
func (t *Tracker) Refused(c Client, r Refusal, now time.Duration) {
	if t == nil || r.Reason == "" {
		return
	}
	r.Detail, r.Access.Topic = bounded(r.Detail), bounded(r.Access.Topic)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entryOf(c, now)
	if e == nil {
		return
	}
	if e.attempts == 0 {
		e.first, e.validTokens = now, t.validTokens
	}
	if e.attempts == 0 || r.Reason != NoCertificate { // A load balancer's TLS health check has no certificate either.
		e.attempts++
	}
	e.refusal, e.last = r, now
	e.isInternal, e.hasUser = isInternal(c.Addr), c.User != ""
}

// Authenticated reports a valid token. It ends the refusal of an address, which was all that was known of the client.
func (t *Tracker) Authenticated(addr netip.Addr) {
	if t == nil {
		return
	}
	hash := Client{Addr: addr}.hash()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.validTokens++
	e := &t.entries[hash%slots]
	if e.hash == hash && e.attempts > 0 && (e.refusal.Access == Access{} || e.refusal.Reason == NoToken) {
		*e = entry{}
	}
}

// Served reports that a client was allowed an access. That does not end the refusal of another access or of a token,
// because most apps also read something that everybody may.
func (t *Tracker) Served(c Client, a Access, now time.Duration) {
	if t == nil {
		return
	}
	a.Topic = a.Topic[:min(len(a.Topic), maxDetail)]
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hasServed = true
	e := t.entryOf(c, now)
	if e != nil && (e.attempts == 0 || e.refusal.Access == a || e.refusal.Reason.precedesTokens()) {
		*e = entry{hash: e.hash, last: now}
	}
}

// hash is FNV-1a, mixed once more, because the slot needs uniform low bits and clientsPerEntry uniform high ones. It is never 0.
func (c Client) hash() uint64 {
	hash := uint64(14695981039346656037)
	add := func(b byte) { hash = (hash ^ uint64(b)) * 1099511628211 }
	for i := range len(c.User) {
		add(c.User[i])
	}
	if c.User == "" {
		addr := c.Addr.Unmap()
		bytes := addr.As16()
		if addr.Is6() { // One customer usually has a /64.
			clear(bytes[8:])
		}
		for _, b := range bytes {
			add(b)
		}
	}
	hash = (hash ^ hash>>32) * 0x9e3779b97f4a7c15
	return max(1, hash^hash>>32)
}

// bounded copies the beginning of a text, so that an entry does not keep a whole request in memory.
func bounded(text string) string { return strings.Clone(text[:min(len(text), maxDetail)]) }

// sharedAddresses is the range of RFC 6598, which many Kubernetes clusters give to their pods.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// isInternal reports whether an address is missing or not on the internet, as that of the operator's proxy usually is.
func isInternal(addr netip.Addr) bool {
	addr = addr.Unmap()
	return !addr.IsGlobalUnicast() || addr.IsPrivate() || sharedAddresses.Contains(addr)
}
