package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// watchReady waits until the node is ready for the first time.
func (n *Node) watchReady(ctx context.Context) {
	for {
		begun := time.Now()
		if len(n.notReady()) == 0 {
			n.bridge.Started()
			n.log.Info().Dur("after_ms", time.Since(n.created)).Msg("ready")
			n.readyOnce.Do(func() { close(n.ready) })
			if n.voter != nil {
				n.warnings.LogSkipped(ctx)
			}
			return
		}
		// The pause is ten times as long as the check, which goes through every partition.
		if mono.Sleep(ctx, max(20*time.Millisecond, 10*time.Since(begun))) != nil {
			return
		}
	}
}

// stateWait is how long a node that starts is not ready because clients cannot get the state of all
// topics yet.
const stateWait = 5 * time.Minute

// readiness returns why the node is not ready, as /readyz and /status report it. A node must have caught up to get ready,
// and only keep up to stay so.
func (n *Node) readiness() []string {
	select {
	case <-n.ready:
		return n.notReadyBy(n.lag.observe)
	default:
		return n.notReady()
	}
}

// notReady is readiness without any tolerance for lag.
func (n *Node) notReady() []string { return n.notReadyBy(missingNow) }

// A logCheck returns what a node lacks of the Raft logs.
type logCheck func(cluster) []string

func missingNow(c cluster) []string {
	_, missing := c.CaughtUp()
	return missing
}

func (n *Node) notReadyBy(check logCheck) []string {
	why := n.lacks(check)
	if len(why) == 0 && n.edge.NotServing() != "" {
		return []string{"it was partitioned from the other nodes, and still sends clients to them"}
	}
	return why
}

// otherKafka returns an error if the node reaches only another Kafka cluster than its own.
func (n *Node) otherKafka() error {
	if other, ok := errors.AsType[*kafkaid.OtherKafkaError](n.topics.Err()); ok {
		return other
	}
	return n.kafkaGate.Retired()
}

// lacks returns what the node still needs to serve clients.
func (n *Node) lacks(check logCheck) (why []string) {
	if !n.isUp() {
		return []string{"starting"}
	}
	if n.stopping.Load() {
		return []string{"stopping"}
	}
	if missing := check(n.replication); len(missing) > 0 {
		why = append(why, "not caught up: "+strings.Join(missing, ", "))
	}
	if n.tokens != nil && !n.tokens.knows() {
		why = append(why, "revoked tokens are not known yet")
	}
	if n.verifier != nil && n.cfg.Anonymous.Empty() {
		// Otherwise it can serve clients without a token.
		if err := n.verifier.NoKeysYet(); err != nil {
			why = append(why, "cannot fetch the key set of TIDEWIRE_AUTH_JWKS_URL: "+err.Error())
		}
	}
	if err := n.otherKafka(); err != nil {
		return append(why, err.Error())
	}
	select {
	case <-n.topicsListed:
		select {
		case <-n.ready: // later partitions are no reason to stop serving
		default:
			// A single topic that Kafka cannot serve must not delay the node. But if no partition
			// can be started, perhaps only the first broker can be reached.
			if unbegun, all := n.bridge.Unbegun(); unbegun > 0 && (unbegun == all || n.partitionStarts.continues(unbegun, time.Now())) {
				why = append(why, fmt.Sprintf("the cluster has not started %d of %d partitions yet", unbegun, all))
			}
		}
	default: // it has nothing to serve; a node that has reached Kafka once stays ready without it
		reason := "Kafka has not listed its topics yet"
		if err := n.topics.Err(); err != nil {
			reason += ": " + err.Error()
		}
		why = append(why, reason)
	}
	if waiting := n.bridge.Filled(); waiting > 0 {
		why = append(why, fmt.Sprintf("the cache of %d partitions is not filled yet", waiting))
	}
	select {
	case <-n.ready:
	default:
		// In a rolling update the next node stops as soon as this one is ready. Without the wait,
		// no node might have the state of a large topic.
		if waiting := n.bridge.Unindexed(); waiting > 0 && time.Since(n.created) < stateWait {
			why = append(why, fmt.Sprintf("the keys of %d partitions are not indexed yet", waiting))
		}
	}
	return why
}
