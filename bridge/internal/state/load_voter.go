package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// An edge node has no file. It loads its indexes from the voter that it follows (peers.go), so that
// many edges do not each read the whole topic from Kafka.

// voterWait is how long an edge node waits for a voter that is silent, or whose transfers keep failing.
// Then it reads the topic from Kafka. It waits longer for a voter that says that it is still building
// the index, and for a silent one while it cannot reach Kafka itself.
const voterWait = time.Minute

// loadFromVoter gives an empty index of an edge node what the voter has. If the voter gives nothing,
// the index stays empty. It fails only if the round ends.
func (r *round) loadFromVoter(x *index) error {
	peers, ok := r.svc.cfg.Peers.(port.StatePeers)
	if !ok {
		return nil
	}
	var (
		silentSince  = time.Now()
		failingSince time.Time // when a transfer that had begun failed for the first time
		lacksKafka   bool      // Kafka did not answer at the end of the last voterWait
	)
	for x.isEmpty() {
		keys, n, err := r.receiveIndex(peers, x, func() { silentSince = time.Now() })
		if r.ctx.Err() != nil {
			return r.ctx.Err()
		}
		if err == nil && r.canRestore(x, n) {
			r.restore(x, n, keys)
			return nil
		}
		if err == nil {
			err = errors.New("its index is not of the log that this node has")
		}

		hadBegun := n != nil
		if hadBegun && failingSince.IsZero() {
			failingSince = time.Now()
		}
		if time.Since(silentSince) >= voterWait {
			lackedKafka := lacksKafka
			lacksKafka = !r.hasKafka()
			if lacksKafka || lackedKafka { // when Kafka is back, the voter gets one more wait to recover
				silentSince = time.Now()
			}
		}
		isSilent := time.Since(silentSince) >= voterWait
		keepsFailing := hadBegun && time.Since(failingSince) >= voterWait
		if errors.Is(err, port.ErrNoCopy) || isSilent || keepsFailing {
			if err != port.ErrNoCopy { // the bare error means that this node is a voter, and follows none
				r.log.Info().Err(err).Str("subjects", x.name).Msg("the voter does not give its index: reading the topic from Kafka")
			}
			return nil
		}
		if err := mono.Sleep(r.ctx, policyRetry); err != nil {
			return err
		}
	}
	return nil
}

// receiveIndex asks the voter once for an index. It calls heard for each sign of life. The note is not
// nil if the transfer has begun, also with an error.
func (r *round) receiveIndex(peers port.StatePeers, x *index, heard func()) (*keyindex.Index, *note, error) {
	var n *note
	most := r.svc.cfg.Cache.Budget() // more could exhaust the node's memory
	keys, err := x.decode(func(emit func([]byte) error) error {
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		silence := time.AfterFunc(voterWait, cancel)
		defer silence.Stop()
		return peers.Index(ctx, x.name, x.settings, func(chunk []byte) error {
			heard()
			silence.Reset(voterWait)
			switch {
			case len(chunk) == 0: // the voter is still building the index
				return nil
			case n == nil:
				n = new(note)
				return r.readVotersNote(chunk, n)
			case n.Format != keyindex.Format:
				return fmt.Errorf("%w: it runs a release whose indexes have another format", port.ErrNoCopy)
			}
			err := emit(chunk)
			if errors.Is(err, errTooLarge) {
				r.svc.refuse(x, max(most, n.Bytes))
			}
			return err
		})
	}, most)
	return keys, n, err
}

// readVotersNote reads the note with which a transfer begins.
func (r *round) readVotersNote(text []byte, n *note) error {
	if err := json.Unmarshal(text, n); err != nil {
		return err
	}
	n.Followed = time.Now().Add(-n.Age)
	if r.mayBeRevised() && !n.KnowsRevision {
		return fmt.Errorf("%w: it runs a release that reads some records in another way", port.ErrNoCopy)
	}
	if r.decides && n.lacksUnread() {
		return fmt.Errorf("%w: it has not noted which records it could not read", port.ErrNoCopy)
	}
	if r.schemaArrived(n.Schemas) {
		return errors.New("its index lacks records whose schema is known now")
	}
	return nil
}
