package kafkaio

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// This file decides when a node tries again to join the group or to commit, and with which session timeout.

const (
	minJoinBackoff = 200 * time.Millisecond
	maxJoinBackoff = 15 * time.Second
)

// backoffSince returns the pause after a failure that began at since. It is a fifth of the time so far,
// so that the pause adds little to a short outage, and a lasting refusal costs the brokers little.
func backoffSince(since time.Time, longest time.Duration) time.Duration {
	return min(time.Since(since)/5, longest)
}

// sessionTimeouts returns the session timeouts to try, in order. Brokers accept only those between
// group.min.session.timeout.ms and group.max.session.timeout.ms. Their error names neither limit, and to
// read their settings needs a permission on the cluster. A long session does not delay a rebalance: that
// waits at most rebalanceTimeout for a dead member.
func sessionTimeouts(wanted, heartbeat time.Duration) []time.Duration {
	all := []time.Duration{wanted}
	for _, seconds := range []time.Duration{15, 20, 30, 45, 60, 90, 120, 180, 300, 600, 1800, 6, 3} {
		if d := seconds * time.Second; d != wanted && d >= 3*heartbeat {
			all = append(all, d)
		}
	}
	return all
}

// sessionTimeout returns the session timeout of the current membership, or of the next attempt.
func (g *Group) sessionTimeout() time.Duration {
	return g.timeouts[g.refusedTimeouts.Load()%int64(len(g.timeouts))]
}

// noteJoin records an attempt to join. Only run's goroutine calls it.
func (g *Group) noteJoin(err error) {
	g.cfg.Client.Failures().Record(wire.OpGroup, g, err)
	switch {
	case err == nil:
		g.failingSince, g.failure = time.Time{}, ""
	case g.failingSince.IsZero():
		g.failingSince = time.Now()
	}
}

// joinFailed handles a failed attempt to join, and returns the pause before the next one.
func (g *Group) joinFailed(err error) time.Duration {
	if errors.Is(err, kafka.InvalidSessionTimeout) {
		refused := g.sessionTimeout()
		if g.refusedTimeouts.Add(1) < int64(len(g.timeouts)) {
			g.cfg.Log.Info().Stringer("refused", refused).Stringer("next", g.sessionTimeout()).
				Msg("the brokers do not accept the consumer group's session timeout, trying another")
			return minJoinBackoff
		}
	}
	err = adviseJoin(withoutAnyBroker(err), g.timeouts)
	g.noteJoin(err)
	ev := g.cfg.Log.Debug()
	if text := err.Error(); text != g.failure { // Only the first attempt is worth a warning.
		ev, g.failure = g.cfg.Log.Warn(), text
	}
	ev.Err(err).Str("consumer_group", g.cfg.GroupID).Msg("not a member of the consumer group, trying again")
	return max(minJoinBackoff, backoffSince(g.failingSince, maxJoinBackoff))
}

// adviseJoin puts the remedy before an error with which Kafka has refused a member.
func adviseJoin(err error, timeouts []time.Duration) error {
	advice := ""
	switch {
	case errors.Is(err, kafka.GroupAuthorizationFailed):
		advice = "give the Kafka user the permission Read on it (with MSK IAM: DescribeGroup and AlterGroup), or correct TIDEWIRE_KAFKA_GROUP_ID"
	case errors.Is(err, kafka.InconsistentGroupProtocol):
		advice = "other consumers use this group: give Tidewire a TIDEWIRE_KAFKA_GROUP_ID of its own"
	case errors.Is(err, kafka.GroupMaxSizeReached):
		advice = "the group is full: raise group.max.size at the brokers"
	case errors.Is(err, kafka.InvalidSessionTimeout):
		advice = fmt.Sprintf("the brokers accept none of the session timeouts %v: "+
			"let group.min.session.timeout.ms and group.max.session.timeout.ms include one", slices.Sorted(slices.Values(timeouts)))
	default:
		return err
	}
	return fmt.Errorf("%s: %w", advice, err)
}

// withoutAnyBroker removes the wrappers in which kafka-go names the placeholder address. The cause has the real ones.
func withoutAnyBroker(err error) error {
	for strings.Contains(err.Error(), wire.AnyBroker) && errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}
