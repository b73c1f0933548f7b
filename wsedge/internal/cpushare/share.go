package cpushare

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/rights"
)

const (
	// maxHandshakeHold is several times as long as a signature with an RSA key of 4,096 bits takes on a busy core.
	maxHandshakeHold = 200 * time.Millisecond
	// maxOpHold is far longer than a token or a subscription takes, unless it waits for a disk.
	maxOpHold = 20 * time.Millisecond
	// opSlice is how long a long op computes before it lets others go first. It is well below maxOpHold.
	opSlice = 2 * time.Millisecond
	// maxAdmissions is how many new connections may be in the queue of ops at once, and as many HTTP requests. With
	// only one, a few clients that keep sending costly ops would let hardly anybody in.
	maxAdmissions = 32
)

// A Share is the part of a node's cores that clients get for connecting and subscribing. Any goroutine may use it.
type Share struct {
	// Handshakes has the permits for TLS handshakes.
	Handshakes *Pool
	// Ops has the permits for verifying tokens and starting subscriptions. They are separate, so that no connected
	// client and no backend waits for a crowd's signatures.
	Ops *Pool

	queues handshakeQueues
	// Connections and requests are admitted separately, so that a crowd of one kind cannot keep the other out.
	connections, requests *Pool
	waiting               [numKinds]atomic.Int64
}

// New returns a Share whose pools have permits for half of the cores.
func New() *Share {
	cores := runtime.GOMAXPROCS(0)
	half := max(1, cores/2)
	s := &Share{Handshakes: NewPool(half, maxHandshakeHold), Ops: NewPool(half, maxOpHold)}
	s.connections, s.requests = NewPool(maxAdmissions, time.Minute), NewPool(maxAdmissions, time.Minute)
	s.LimitAnswers(answersPerCore * cores)
	s.Handshakes.pauses = cores == 1
	return s
}

type shareKey struct{}

// NewContext returns a context whose work counts towards a Share.
func NewContext(ctx context.Context, s *Share) context.Context {
	return context.WithValue(ctx, shareKey{}, s)
}

// FromContext returns the Share of NewContext, or nil.
func FromContext(ctx context.Context) *Share {
	s, _ := ctx.Value(shareKey{}).(*Share)
	return s
}

// A Kind is a kind of work for which clients wait.
type Kind int

const (
	Handshake Kind = iota
	Request
	Token
	Subscription
	numKinds
)

// Waiting returns the number of clients that wait for a kind of work. Whoever makes a client wait adds it.
func (s *Share) Waiting(kind Kind) *atomic.Int64 { return &s.waiting[kind] }

// IsBusy reports whether an op would have to wait now.
func (s *Share) IsBusy() bool { return s.Ops.permits.Available() == 0 }

// Admit waits until a new session may begin, which is when the ops that were waiting before it have had their turn.
// So a node takes clients no faster than it can verify their tokens and start their subscriptions, and the queue of
// ops stays short for the clients that it has. Its only error is that of ctx.
func (s *Share) Admit(ctx context.Context, who rights.User) error {
	return s.admit(ctx, s.connections, NewestFirst, who)
}

// AdmitRequest is Admit for an HTTP request, with the Share of its context. Requests go in order of arrival, so that a
// steady overload delays all of them alike. That is safe because net/http ends the context when the client gives up.
func AdmitRequest(ctx context.Context, who rights.User) error {
	s := FromContext(ctx)
	if s == nil || !s.IsBusy() {
		return nil
	}
	s.Waiting(Request).Add(1)
	defer s.Waiting(Request).Add(-1)
	began := time.Now()
	wanted, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if time.Since(began) >= MinClientTimeout {
			cancel()
		}
	})()
	return s.admit(wanted, s.requests, OldestFirst, who)
}

// MinClientTimeout is how long every client waits for an answer. One that stops sending earlier may still be reading,
// as a request that is piped into a socket does.
const MinClientTimeout = time.Second

func (s *Share) admit(ctx context.Context, admissions *Pool, order Order, who rights.User) error {
	admission, turn := admissions.Permit(who), s.Ops.Permit(who)
	defer admission.Release()
	defer turn.Release()
	if err := admission.Acquire(ctx, order); err != nil {
		return err
	}
	return turn.Acquire(ctx, OldestFirst)
}

// An Op is a computation for a client, with a permit of Share.Ops. A nil Op has no limit.
type Op struct {
	permit  Permit
	waiting *atomic.Int64
	since   int64 // when it got the permit, by mono.Now
}

// Begin waits for a permit of the context's Share, for the user of rights.WithUser. Release must follow. Without a
// Share it returns nil at once.
func Begin(ctx context.Context, kind Kind) *Op {
	s := FromContext(ctx)
	if s == nil {
		return nil
	}
	op := &Op{permit: Permit{pool: s.Ops, who: rights.UserIn(ctx)}, waiting: s.Waiting(kind)}
	op.Acquire()
	return op
}

// Acquire waits for the permit again. It cannot fail: all who are ahead hold theirs for a limited time, and the client
// would only repeat an op that timed out.
func (op *Op) Acquire() {
	if op != nil {
		op.acquire(OldestFirst)
	}
}

// Yield must be called often during a long computation, which would otherwise outlast its permit and go on without
// one. After each opSlice it lets all other waiters go first. It returns with the permit held, whether or not it was.
func (op *Op) Yield() {
	if op == nil || op.permit.held.Load() && time.Duration(mono.Now()-op.since) < opSlice {
		return
	}
	op.Release()
	op.acquire(Last)
}

func (op *Op) acquire(order Order) {
	if !op.permit.TryAcquire() {
		op.waiting.Add(1)
		_ = op.permit.Acquire(context.Background(), order)
		op.waiting.Add(-1)
	}
	op.since = mono.Now()
}

// Release releases the permit if it is held.
func (op *Op) Release() {
	if op != nil {
		op.permit.Release()
	}
}
