package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A topic must not lose its state because a node starts while Kafka does not say whether it compacts it.
// A voter goes by its disk then. An edge node has none, and goes by the leader of group 0.

// hadState returns those of some topics that had a state before the node started, if Kafka has not told
// it. After an error there may be more.
func (ix *indexer) hadState(ctx context.Context, names []string, cleanups map[string]port.Cleanup) (map[string]bool, error) {
	had := make(map[string]bool)
	var untold []string
	for _, name := range names {
		switch _, told := cleanups[name]; {
		case told || ix.judge(name, port.Cleanup{}, false).none != policyUnknown:
		case ix.dir == nil:
			untold = append(untold, name)
		case ix.dir.Has(name): // the file may be there only for a mapping, or for TIDEWIRE_STATE
			had[name] = policy(ix.dir.RanWith(name, policySetting)) == compacts
		}
	}
	if len(untold) == 0 {
		return had, nil
	}
	answer, err := ix.askLeader(ctx, untold)
	for _, name := range answer.WithState {
		had[name] = true
	}
	switch {
	case answer.Undecided:
		return had, errors.New("the leader does not know yet which topics have a state")
	case err != nil && !errors.Is(err, port.ErrNoCopy):
		return had, fmt.Errorf("ask the leader which topics have a state: %w", err)
	}
	return had, nil
}

func (ix *indexer) askLeader(ctx context.Context, untold []string) (none port.ComparedSettings, _ error) {
	select {
	case <-ix.b.wired:
	default:
		return none, errors.New("the node has not joined its cluster yet")
	}
	leader, known := ix.b.cfg.Replicator.Leader(0)
	peers, ok := ix.b.cfg.Peers.(port.StatePeers)
	switch {
	case !ok || leader == ix.b.cfg.Node:
		return none, nil
	case !known:
		return none, errors.New("there is none")
	}
	ctx, cancel := context.WithTimeout(ctx, watchEvery/2)
	defer cancel()
	return peers.CompareSettings(ctx, leader, port.StateSettings{Untold: untold})
}

// withState answers askLeader.
func (ix *indexer) withState(untold []string) (names []string, undecided bool) {
	select {
	case <-ix.b.known:
	default:
		return nil, len(untold) > 0
	}
	for _, name := range untold {
		m, _ := ix.b.TopicMeta(name)
		ix.mu.Lock()
		if t := ix.topics[name]; t == nil || t.none == noAnswer {
			undecided = undecided || m.Exposed
		} else if t.none == "" || t.none == stateTooLarge { // the other node may have more memory
			names = append(names, name)
		}
		ix.mu.Unlock()
	}
	return names, undecided
}
