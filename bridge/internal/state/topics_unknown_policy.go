package state

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file keeps a topic from losing its state when a node starts while Kafka does not report the topic's cleanup
// policy. A voter then relies on the policy that it saved to disk. An edge node has no disk, and asks the leader of
// Raft group 0.

// hadStateBeforeStart returns which topics had a state before this node started. It considers only topics that neither
// the settings nor the reported cleanup policies decide. With an error the result may be incomplete.
func (s *Service) hadStateBeforeStart(ctx context.Context, names []string, cleanups map[string]port.Cleanup) (map[string]bool, error) {
	had := make(map[string]bool)
	var unknown []string
	for _, name := range names {
		_, reported := cleanups[name]
		if reported || s.evaluate(name, port.Cleanup{}, false).noStateReason != reasonPolicyUnknown {
			continue
		}
		if s.dir == nil {
			unknown = append(unknown, name)
		} else {
			had[name] = s.WasCompacted(name)
		}
	}
	if len(unknown) == 0 {
		return had, nil
	}
	answer, err := s.askRaftLeaderForStates(ctx, unknown)
	for _, name := range answer.WithState {
		had[name] = true
	}
	switch {
	case answer.Undecided:
		return had, errors.New("the leader does not know yet which topics have a state")
	case err != nil:
		return had, fmt.Errorf("ask the leader which topics have a state: %w", err)
	}
	return had, nil
}

// WasCompacted reports whether this node has saved a state of a topic, and Kafka compacted the topic at that time.
func (s *Service) WasCompacted(topic string) bool {
	// A file alone proves nothing, because it may exist for a mapping, or for an earlier value of TIDEWIRE_STATE.
	return s.dir != nil && s.dir.Has(topic) && cleanupPolicy(s.dir.SavedSettings(topic, policySetting)) == policyCompact
}

// askRaftLeaderForStates asks the leader of Raft group 0 which of the given topics have a state on that node.
func (s *Service) askRaftLeaderForStates(ctx context.Context, unknown []string) (none port.ComparedSettings, _ error) {
	if !isClosed(s.replica.Wired()) {
		return none, errors.New("the node has not joined its cluster yet")
	}
	leader, known := s.cfg.Replicator.Leader(0)
	switch {
	case leader == s.cfg.Node:
		return none, nil
	case !known:
		return none, errors.New("there is none")
	}
	ctx, cancel := context.WithTimeout(ctx, watchInterval/2)
	defer cancel()
	return s.cfg.Peers.CompareSettings(ctx, leader, port.StateSettings{Untold: unknown})
}

// topicsWithState computes the leader's response to askRaftLeaderForStates. undecided means that the leader has not yet
// decided about all of the topics.
func (s *Service) topicsWithState(unknown []string) (names []string, undecided bool) {
	if !isClosed(s.replica.Listed()) {
		return nil, len(unknown) > 0
	}
	for _, name := range unknown {
		m, _ := s.replica.TopicMeta(name)
		s.mu.Lock()
		if d := s.decisions[name]; d == nil || d.noStateReason == reasonNoAnswer {
			undecided = undecided || m.Exposed
		} else if d.shouldHaveState() {
			// A topic that is too large for this node counts too, because the asking node may have more memory.
			names = append(names, name)
		}
		s.mu.Unlock()
	}
	return names, undecided
}
