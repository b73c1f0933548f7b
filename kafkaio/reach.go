package kafkaio

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Reach knows which brokers this node can reach now, even if it reads nothing from them. A
// coordinator that cannot reach the leaders of its partitions should leave them to a node that can.
// So this must be known of a node before it gets partitions.
//
// For each broker, one goroutine sends requests that only need an answer, on a connection of its
// own. It sends none while the broker answers the Feed's fetches often enough. A broker is reachable
// if it has answered a request that was sent at most reachSilence ago.
// It does not matter how it fails to answer: whether it is partitioned, hangs or refuses
// connections, it becomes unreachable after the same time. So if it is down, all nodes notice that
// at about the same time.
type Reach struct {
	client *Client
	topics *Topics
	group  func(bridge.TopicPartition) bridge.GroupID
	log    zerolog.Logger

	silence time.Duration // how long a broker may leave requests unanswered: reachSilence

	probes map[string]*probe // by address; owned by Run
	wg     sync.WaitGroup
	now    atomic.Pointer[reached]
}

const (
	// reachEvery is how old the last answer may be before a request is sent. Nodes notice the same
	// failure up to this much apart, which must stay well below election.IneligibleAfter. It is more
	// than half of defaultMaxWait, so that one request between two idle fetches is enough.
	reachEvery = 300 * time.Millisecond
	// reachSilence is how long a broker may leave them unanswered. It allows for pauses by a
	// broker's garbage collector.
	reachSilence = 1500 * time.Millisecond
	// reachLook is how often the answers are evaluated.
	reachLook = 100 * time.Millisecond
)

// reached is the state at one moment.
type reached struct {
	any               bool // at least one broker answers
	unreachableGroups map[bridge.GroupID]bool
}

// probe sends requests to one broker.
type probe struct {
	addr    string
	timeout time.Duration
	stop    context.CancelFunc
	answers *brokerAnswers

	unreachable bool // owned by Reach.Run
}

// brokerAnswers has, for each broker that is probed, when its last answered request was sent. Any
// goroutine may call the methods.
type brokerAnswers struct {
	mu sync.Mutex
	at map[string]time.Time // by address
}

func (a *brokerAnswers) watch(addr string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at == nil {
		a.at = map[string]time.Time{}
	}
	a.at[addr] = time.Time{}
}

func (a *brokerAnswers) forget(addr string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.at, addr)
}

func (a *brokerAnswers) note(addr string, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last, watched := a.at[addr]; watched && at.After(last) {
		a.at[addr] = at
	}
}

func (a *brokerAnswers) last(addr string) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.at[addr]
}

// NewReach returns a Reach. It needs running topics, and reaches nothing until Run is called. group
// returns the group of a partition.
func NewReach(client *Client, topics *Topics, group func(bridge.TopicPartition) bridge.GroupID) *Reach {
	r := &Reach{
		client: client, topics: topics, group: group, silence: reachSilence,
		log:    client.Config().Log,
		probes: map[string]*probe{},
	}
	r.now.Store(&reached{})
	return r
}

// Fit reports whether this node is eligible to lead a group, for replication.Config.Fit: whether it
// can reach at least one broker, and the leaders of all partitions of the group. Partitions without a
// leader do not count, because no node can read them. Fit may be called from any goroutine, and
// returns at once.
func (r *Reach) Fit(g bridge.GroupID) bool {
	now := r.now.Load()
	return now.any && !now.unreachableGroups[g]
}

// Run sends requests until ctx ends, and returns when all of them have ended.
func (r *Reach) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer r.wg.Wait()
	defer cancel()
	for {
		r.updateProbes(ctx)
		r.now.Store(r.evaluate(time.Now()))
		if mono.Sleep(ctx, reachLook) != nil {
			return
		}
	}
}

// updateProbes starts probes for new brokers and stops those of brokers that have left the cluster.
func (r *Reach) updateProbes(ctx context.Context) {
	addrs := r.topics.BrokerAddrs()
	for _, addr := range addrs {
		if r.probes[addr] == nil {
			ctx, cancel := context.WithCancel(ctx)
			p := &probe{addr: addr, stop: cancel, timeout: r.silence, answers: &r.topics.answers}
			p.answers.watch(addr)
			r.probes[addr] = p
			r.wg.Go(func() { p.run(ctx, r.client) })
		}
	}
	for addr, p := range r.probes {
		if !slices.Contains(addrs, addr) {
			p.stop()
			p.answers.forget(addr)
			delete(r.probes, addr)
		}
	}
}

// evaluate evaluates the answers.
func (r *Reach) evaluate(now time.Time) *reached {
	out := &reached{}
	unreachable := map[string]bool{}
	for addr, p := range r.probes {
		if at := p.answers.last(addr); now.Sub(at) < r.silence {
			out.any = true
			if p.unreachable {
				p.unreachable = false
				r.log.Info().Str("broker", addr).Msg("the broker can be reached again")
			}
			continue
		} else if !p.unreachable && !at.IsZero() {
			p.unreachable = true
			r.log.Warn().Str("broker", addr).Msg("the broker cannot be reached")
		}
		unreachable[addr] = true
	}
	if out.any && len(unreachable) > 0 {
		out.unreachableGroups = map[bridge.GroupID]bool{}
		r.topics.eachLeader(func(tp bridge.TopicPartition, addr string) {
			if unreachable[addr] {
				out.unreachableGroups[r.group(tp)] = true
			}
		})
	}
	return out
}

// run sends requests until ctx ends.
func (p *probe) run(ctx context.Context, client *Client) {
	var conn *wire.Conn
	defer func() {
		if conn != nil {
			conn.Close()
		}
	}()
	var asked time.Time
	for fails := 0; ; {
		// One request in each pingInterval keeps the connection open, however busy the Feed is.
		if wait := reachEvery - time.Since(p.answers.last(p.addr)); wait > 0 && time.Since(asked) < pingInterval {
			if mono.Sleep(ctx, wait) != nil {
				return
			}
			continue
		}
		asked = time.Now()
		var err error
		conn, err = p.ask(ctx, client, conn)
		wait := reachEvery
		if err == nil {
			fails = 0
			wait = max(wait, conn.Throttle())
			// The broker reads nothing during the delay of a quota, but it is reachable.
			p.answers.note(p.addr, asked.Add(conn.Throttle()))
		} else {
			fails++
			wait = max(wait, readBackoff(fails))
		}
		if ctx.Err() != nil || mono.Sleep(ctx, wait-time.Since(asked)) != nil {
			return
		}
	}
}

// ask sends one request, on conn or on a new connection. It returns the connection for the next
// request; nil after an error.
func (p *probe) ask(ctx context.Context, client *Client, conn *wire.Conn) (*wire.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	if conn == nil {
		var err error
		if conn, err = client.Open(ctx, p.addr); err != nil {
			return nil, err
		}
	}
	if err := conn.Ping(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
