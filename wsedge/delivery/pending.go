package delivery

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A subscription is pending while Kafka lacks its topic. An error would not do: a client that retries loses the records
// between the creation of the topic and its next attempt, and a simple client does not retry at all.
//
// So the client gets `subbed` with the position before the first record, from which it can resume on any node. The
// subscription has no cursors and is not live, but limits and permissions apply to it as to any other. It is kept in a
// topicHub that no dispatcher knows, and moves to the real one when the topic is ready.

const (
	// maxPendingTopics limits the topics that subscriptions wait for. Clients choose these names if the settings have a pattern.
	maxPendingTopics = 1024
	// pendingInterval is how often the node's own list of topics is checked. That sends no request to Kafka.
	pendingInterval = 250 * time.Millisecond
	// pendingTimeout limits one attempt to start a subscription.
	pendingTimeout = 10 * time.Second
)

// pendingTopics has the hubs of pending subscriptions. Its lock comes before topicHub.mu.
type pendingTopics struct {
	mu    sync.Mutex
	hubs  map[string]*topicHub
	quota limiter.Quota[rights.User] // A topic counts for the first user who waits for it.
}

// isNotCreated reports whether err is about a topic that the cluster has never read. In any other, the first position is that of an
// earlier topic of the name, so clients must retry instead.
func isNotCreated(err error) bool {
	missing, ok := errors.AsType[*port.MissingTopicError](err)
	return ok && !missing.WasRead
}

// mayBePending reports whether a sub can wait for its topic. The others lose nothing by retrying: they have a position,
// or ask for a state and would take the answer for its end.
func mayBePending(op *protocol.Op) bool {
	hasNothing := len(op.Resume) == 0 || len(op.Resume) == 1 && op.Resume[0].Nothing()
	isInvalid := op.State && op.Subject.Kind == protocol.NullSubject
	return hasNothing && op.NextOffset == 0 && !op.NoLive && !isInvalid
}

// isAwaited reports whether subscriptions already wait for a topic. More can join them without a request to Kafka, each of
// which would delay the later ops of its connection.
func (svc *Service) isAwaited(topic string) bool {
	_, exists := svc.Backend.Topic(topic)
	if exists {
		return false
	}
	svc.pending.mu.Lock()
	defer svc.pending.mu.Unlock()
	return svc.pending.hubs[topic] != nil
}

func (svc *Service) openPending(op *protocol.Op) *Opening {
	// All records will follow, so they are complete from any time on.
	reach := protocol.Reach{IsSet: op.StartTime.IsSet(), Complete: op.StartTime.At, Last: op.Last}
	return &Opening{isPending: true, found: past.Opening{Reach: reach}, nextInvalidation: svc.invalidations.next()}
}

// subscribePending is Subscribe for a topic that Kafka lacks.
func (s *Subscriber) subscribePending(op *protocol.Op, o *Opening) (*Subscription, *protocol.Error) {
	th := s.svc.pendingHub(op.Subject.Topic, s.User)
	if th == nil {
		s.svc.Limits.Reached(limits.Subscriptions)
		return nil, protocol.Unavailable("Kafka does not have this topic, and clients already wait for too many others: check its name, or try again", nil)
	}
	warned := *op // After ErrChanged the topic may exist.
	warned.Warnings.Add(new(port.MissingTopicError).Error() + ". The subscription waits for its first record.")
	return s.begin(&warned, o, th, 0)
}

// pendingHub returns the hub in which subscriptions wait for a topic, or nil if there are too many.
func (svc *Service) pendingHub(topic string, who rights.User) *topicHub {
	p := &svc.pending
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hubs[topic] != nil || !p.quota.Take(who, 1, maxPendingTopics) {
		return p.hubs[topic]
	}
	if p.hubs == nil {
		p.hubs = make(map[string]*topicHub)
	}
	th := newTopicHub(svc, topic)
	p.hubs[topic] = th
	svc.Crew.TryGo(func() {
		defer p.quota.Release(who, 1)
		svc.awaitTopic(th)
	})
	return th
}

// removeIfEmpty removes a hub without subscriptions, and reports whether it has.
func (p *pendingTopics) removeIfEmpty(th *topicHub) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	th.mu.Lock()
	defer th.mu.Unlock()
	if len(th.keys)+len(th.prefixes)+len(th.all.subs)+len(th.all.filtered)+len(th.null.subs)+len(th.null.filtered) > 0 {
		return false
	}
	th.changes++ // A subscription that is about to join gets ErrChanged.
	delete(p.hubs, th.name)
	return true
}

// awaitTopic runs until all subscriptions of a pending hub have started or ended.
func (svc *Service) awaitTopic(pending *topicHub) {
	// Older clients and Centrifuge's SDKs show no warnings.
	svc.throttledLog.Warn().Str("topic", pending.name).Msg("a subscription waits for a topic that Kafka does not have")
	for mono.Sleep(svc.Crew.Context, pendingInterval) == nil && !svc.pending.removeIfEmpty(pending) {
		_, exists := svc.Backend.Topic(pending.name)
		if !exists {
			continue
		}
		for _, sub := range pending.subscriptions() {
			sub.startPending()
		}
	}
}

// startPending starts a pending subscription whose topic exists now. After a retryable error it stays pending.
func (sub *Subscription) startPending() {
	s := sub.s
	op := &protocol.Op{Subject: sub.Subject, State: sub.state, Resume: protocol.Vector{{}}, Resumed: !sub.state}
	s.mu.Lock()
	who := s.User
	if sub.filter != nil {
		op.Filter, op.Left = sub.filter.Filter, sub.filter.reportsLeft
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(rights.WithUser(s.svc.Crew.Context, who), pendingTimeout)
	defer cancel()

	view, oe := s.svc.Ready(ctx, op.Subject.Topic)
	// Only a new `subbed` can tell a client where its page ends, how its rows move, or which partition its offsets are of.
	_, renews := sub.wrapper.(protocol.RenewObserver)
	needsAnswer := renews || sub.paged || s.keyAtOf(op, view) > 0
	if oe == nil && !needsAnswer {
		oe = sub.locateAndAttach(ctx, op)
	}
	s.mu.Lock()
	defer s.Enqueue()
	defer s.mu.Unlock()
	switch {
	case oe != nil && oe.Retry > 0:
	case renews:
		sub.resubscribe(protocol.Wrapped{End: "moved", Reconnect: sub.reconnects})
	case oe != nil || needsAnswer:
		s.Suspend(sub) // The answer to the client's next sub has the reason.
	}
}

// locateAndAttach does for a pending subscription what Locate and Subscribe do for a new one.
func (sub *Subscription) locateAndAttach(ctx context.Context, op *protocol.Op) *protocol.Error {
	s := sub.s
	o, oe := s.svc.Locate(ctx, op)
	if oe != nil {
		return oe
	}
	th := s.svc.hub.topic(op.Subject.Topic)
	if op.State {
		th.refreshLag()
	}
	changes := th.changeCount()
	view, exists := s.svc.Backend.Topic(op.Subject.Topic)
	if !exists || view != o.found.View {
		return ErrChanged
	}
	return sub.attach(op, o, th, changes)
}

// attach moves a pending subscription to its topic's hub, and gives it its cursors. Like begin, it holds the topic's lock
// so that no record is dispatched meanwhile.
func (sub *Subscription) attach(op *protocol.Op, o *Opening, th *topicHub, changes int) *protocol.Error {
	s := sub.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub.ended {
		return nil
	}
	oe := s.checkStarts(o)
	if oe != nil {
		return oe
	}
	th.mu.Lock()
	filter, oe := th.admit(op, o, changes, s.User)
	if oe != nil {
		th.mu.Unlock()
		return oe
	}
	sub.th.remove(sub)
	sub.th, sub.filter, sub.waiting = th, filter, 0
	cursors, at := sub.openCursors(op, o)
	th.add(sub)
	th.mu.Unlock()

	s.subs.countCursors(sub, len(cursors))
	protocol.SortVector(at)
	if o.found.Gap != "" {
		s.SendLocked(protocol.Gap{Subject: sub.Text, At: at, Reason: o.found.Gap})
	}
	// The client's vector must name all partitions before it advances in one.
	if sub.wrapper != nil {
		for _, position := range at {
			sub.wrapper.Reached(position)
		}
	} else if !sub.state && sub.waiting > 0 {
		s.SendLocked(protocol.Reached{Subject: sub.Text, At: at})
	}
	if sub.waiting == 0 {
		sub.sendLive(at)
	}
	sub.startCursors(op, cursors, o, 0)
	return nil
}
