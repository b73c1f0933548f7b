package state

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A topic must not lose its state because a node starts while Kafka does not say whether it compacts
// it. A voter then goes by what it has saved. An edge node has no disk, and asks the leader of group 0.

// hadState returns which topics had a state before the node started, of those that neither the
// settings nor Kafka's cleanups decide. With an error the result may be incomplete.
func (s *Service) hadState(ctx context.Context, names []string, cleanups map[string]port.Cleanup) (map[string]bool, error) {
	had := make(map[string]bool)
	var unknown []string
	for _, name := range names {
		_, reported := cleanups[name]
		if reported || s.evaluate(name, port.Cleanup{}, false).noStateReason != reasonPolicyUnknown {
			continue
		}
		if s.dir == nil {
			unknown = append(unknown, name)
		} else if s.dir.Has(name) {
			// The file alone is no proof: it may be there for a mapping, or for an earlier TIDEWIRE_STATE.
			had[name] = cleanupPolicy(s.dir.SavedSettings(name, policySetting)) == policyCompact
		}
	}
	if len(unknown) == 0 {
		return had, nil
	}
	answer, err := s.askLeader(ctx, unknown)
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

// askLeader asks the leader of group 0 which of some topics have a state there.
func (s *Service) askLeader(ctx context.Context, unknown []string) (none port.ComparedSettings, _ error) {
	if !isClosed(s.replica.Wired()) {
		return none, errors.New("the node has not joined its cluster yet")
	}
	leader, known := s.cfg.Replicator.Leader(0)
	peers, ok := s.cfg.Peers.(port.StatePeers)
	switch {
	case !ok || leader == s.cfg.Node:
		return none, nil
	case !known:
		return none, errors.New("there is none")
	}
	ctx, cancel := context.WithTimeout(ctx, watchInterval/2)
	defer cancel()
	return peers.CompareSettings(ctx, leader, port.StateSettings{Untold: unknown})
}

// topicsWithState is the leader's answer to askLeader. undecided means that the leader has not yet decided about
// all of these topics.
func (s *Service) topicsWithState(unknown []string) (names []string, undecided bool) {
	if !isClosed(s.replica.Listed()) {
		return nil, len(unknown) > 0
	}
	for _, name := range unknown {
		m, _ := s.replica.TopicMeta(name)
		s.mu.Lock()
		if d := s.decisions[name]; d == nil || d.noStateReason == reasonNoAnswer {
			undecided = undecided || m.Exposed
		} else if d.shouldHaveState() { // also if it does not fit here: the node that asks may have more memory
			names = append(names, name)
		}
		s.mu.Unlock()
	}
	return names, undecided
}
