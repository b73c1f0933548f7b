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

// An edge node has no disk store. It loads its indexes from the voter that it follows, so that many edge nodes do not
// each read the whole topic from Kafka. peers.go has the voter's side.

// voterTimeout is how long an edge node waits for a voter that does not respond, or whose transfers keep failing. After
// that it reads the topic from Kafka. It waits longer if the voter reports that it is still building the index, or if
// the voter is silent and the edge node cannot reach Kafka either.
const voterTimeout = time.Minute

// loadFromVoter fills an empty index on an edge node with the voter's index. If the voter cannot provide one, the index
// stays empty. It fails only if the generation ends.
func (g *generation) loadFromVoter(x *index) error {
	peers := g.svc.cfg.Peers
	if peers == nil || g.voterMayHaveOldTopic() {
		return nil
	}
	var (
		silentSince  = time.Now()
		failingSince time.Time // failingSince is when a transfer first failed after it had begun.
		lacksKafka   bool      // lacksKafka means that Kafka was unreachable when voterTimeout last expired.
	)
	for x.isEmpty() {
		keys, m, err := g.receiveIndex(peers, x, func() { silentSince = time.Now() })
		if g.ctx.Err() != nil {
			return g.ctx.Err()
		}
		if err == nil && x.lacksKinds(keys) {
			err = fmt.Errorf("%w: an earlier release has built its index without what rules need", port.ErrNoCopy)
		}
		if err == nil && g.mayLackSubjects(x, m) {
			err = fmt.Errorf("%w: an earlier release could not read some of its records", port.ErrNoCopy)
		}
		if err == nil && g.canRestore(x, m) {
			g.restore(x, m, keys)
			return nil
		}
		if err == nil {
			err = errors.New("its index is not of the log that this node has")
		}

		hadBegun := m != nil
		if hadBegun && failingSince.IsZero() {
			failingSince = time.Now()
		}
		if time.Since(silentSince) >= voterTimeout {
			lackedKafka := lacksKafka
			lacksKafka = !g.canReachKafka()
			if lacksKafka || lackedKafka { // Once Kafka is back, the voter gets one more timeout period to recover.
				silentSince = time.Now()
			}
		}
		isSilent := time.Since(silentSince) >= voterTimeout
		keepsFailing := hadBegun && time.Since(failingSince) >= voterTimeout
		if errors.Is(err, port.ErrNoCopy) || isSilent || keepsFailing {
			// The unwrapped error means that this node is itself a voter, which is not worth a log line.
			if err != port.ErrNoCopy {
				g.log.Info().Err(err).Str("subjects", x.name).Msg("the voter does not give its index: reading the topic from Kafka")
			}
			return nil
		}
		if err := mono.Sleep(g.ctx, policyRetryInterval); err != nil {
			return err
		}
	}
	return nil
}

// voterMayHaveOldTopic reports whether the topic has reappeared so recently that the voter may not have noticed yet.
func (t *table) voterMayHaveOldTopic() bool {
	at := t.reappearedAt.Load()
	return at != nil && time.Since(*at) < voterTimeout
}

// receiveIndex makes one attempt to get an index from the voter. It calls onProgress for each chunk or heartbeat. The
// returned manifest is not nil if the transfer had begun, even with an error.
func (g *generation) receiveIndex(peers port.StatePeers, x *index, onProgress func()) (*keyindex.Index, *manifest, error) {
	var m *manifest
	limit := g.svc.cfg.Cache.Budget() // A larger index could exhaust the node's memory.
	settings := x.settingsHash
	if g.svc.cfg.MayBeRevised(g.topic) { // A voter of an earlier release then refuses, as it cannot tell what differs.
		settings += revisionMark(port.CurrentRevision)
	}
	keys, err := x.decode(func(emit func([]byte) error) error {
		ctx, cancel := context.WithCancel(g.ctx)
		defer cancel()
		silence := time.AfterFunc(voterTimeout, cancel)
		defer silence.Stop()
		return peers.Index(ctx, x.name, settings, func(chunk []byte) error {
			onProgress()
			silence.Reset(voterTimeout)
			switch {
			case len(chunk) == 0: // An empty chunk is a heartbeat: the voter is still building the index.
				return nil
			case m == nil:
				m = new(manifest)
				return g.decodeVoterManifest(chunk, m)
			case m.Format != keyindex.Format:
				return fmt.Errorf("%w: it runs a release whose indexes have another format", port.ErrNoCopy)
			}
			err := emit(chunk)
			if errors.Is(err, errTooLarge) {
				g.svc.disableState(x, max(limit, m.Bytes))
			}
			return err
		})
	}, limit)
	return keys, m, err
}

// decodeVoterManifest decodes the manifest with which a transfer begins. It returns an error if the manifest shows that
// this node cannot use the voter's index.
func (g *generation) decodeVoterManifest(text []byte, m *manifest) error {
	if err := json.Unmarshal(text, m); err != nil {
		return err
	}
	m.SyncedAt = time.Now().Add(-m.Age)
	if g.isPermissionTable && m.lacksUnreadableTracking() {
		return fmt.Errorf("%w: it did not track which records it could not read", port.ErrNoCopy)
	}
	if g.schemaArrived(m.Schemas) {
		return errors.New("its index lacks records whose schema is known now")
	}
	return nil
}
