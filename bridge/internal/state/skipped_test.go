package state_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"

	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

func (n *shopNode) wantBatchWarning(who string, want bool) {
	n.s.t.Helper()
	all := n.WrongLists()
	got := slices.ContainsFunc(all, func(w port.TopicWarning) bool {
		return w.Topic == "orders" && strings.Contains(w.Message, "batch at offset 1 of partition 0 could not be read")
	})
	if got != want {
		n.s.t.Errorf("%s has the warnings %v", who, all)
	}
}

func (n *shopNode) wantCause(who, cause string) {
	n.s.t.Helper()
	all := n.WrongLists()
	if !slices.ContainsFunc(all, func(w port.TopicWarning) bool { return strings.Contains(w.Message, cause) }) {
		n.s.t.Errorf("%s has the warnings %v, want one with %q", who, all, cause)
	}
}

// Every node whose lists lack a batch warns, however it got its index. The warning ends when Kafka has the batch no
// more. A repair alone is not enough, because the cluster has given these records no positions.
func TestUnreadableBatchWarnsUntilItIsRemoved(t *testing.T) {
	for name, tc := range map[string]struct {
		remove func(s *shop)
		keys   string
	}{
		"compacted": {func(s *shop) { s.order(0, "b", "ben"); s.compact() }, "a b c"},
		"deleted":   {func(s *shop) { s.k.Do(func() { s.k.Part(Orders0).Start = 2 }) }, "c"},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.order(0, "a", "anna")
				live := s.start(t.TempDir(), "", nil)
				time.Sleep(time.Second)
				live.wantBatchWarning("a healthy node", false)
				s.k.Damage(Orders0, 1, true)
				s.order(0, "b", "ben")
				s.order(0, "c", "cleo")
				dir := t.TempDir()
				crashing := s.start(dir, "", nil)
				time.Sleep(5 * time.Second)
				nodes := map[string]*shopNode{
					"a node that ran":  live,
					"a new node":       s.start(t.TempDir(), "", nil),
					"a restarted node": s.start(crashing.crash(dir), "", nil),
					"an edge node":     s.start("", "", live),
				}
				time.Sleep(2 * state.SkippedCheckInterval)
				nodes["a restarted node"].wantFetched("while the batch is unreadable", 0)
				for who, n := range nodes {
					n.wantCause(who, "corrupt or too large")
				}
				s.k.Damage(Orders0, 1, false)
				late := s.start(t.TempDir(), "", nil)
				nodes["a node that is new after the repair"] = late
				time.Sleep(5 * time.Second)
				late.wantCause("a node that has just started", "It is readable now")
				time.Sleep(2 * state.SkippedCheckInterval)
				apps := map[string]*app{}
				for who, n := range nodes {
					n.wantBatchWarning(who, true)
					n.wantCause(who, "It is readable now")
					apps[who] = &app{topic: "orders"}
					apps[who].want(n, viaResync, "a c")
				}
				tc.remove(s)
				time.Sleep(3 * state.SkippedCheckInterval)
				for who, n := range nodes {
					n.wantBatchWarning(who, false)
					apps[who].want(n, viaResync, tc.keys)
				}
			})
		})
	}
}

// A node without a disk store fetches rows from Kafka, where they may have become corrupt since they were indexed.
func TestRowThatAListCannotFetchWarns(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		s.order(0, "b", "ben")
		n := s.start("", "", nil)
		time.Sleep(time.Minute)
		s.k.Damage(Orders0, 1, true)
		(&app{topic: "orders"}).want(n, viaResync, "a")
		n.wantBatchWarning("the node", true)
		time.Sleep(state.SkippedCheckInterval)
		n.wantBatchWarning("the node, later,", false)
	})
}

// Earlier releases skipped the formats before Kafka 0.11, so a saved index may lack rows that are readable now.
func TestIndexWithSkippedRecordsOfAnEarlierReleaseIsReadAgain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		s.order(0, "b", "ben")
		s.k.Damage(Orders0, 1, true)
		voter, dir := s.start(t.TempDir(), "", nil), t.TempDir()
		earlier := s.start(dir, "", voter, withManifests(func(m *state.Manifest) error {
			m.TracksSkipped, m.Skipped = false, nil
			return nil
		}))
		time.Sleep(time.Second)
		earlier.Stop()
		s.k.Damage(Orders0, 1, false)
		n := s.start(dir, "", nil)
		time.Sleep(time.Second)
		(&app{topic: "orders"}).want(n, viaResync, "a b")

		time.Sleep(2 * state.SkippedCheckInterval) // The voter finds out by itself.
		(&app{topic: "orders"}).want(voter, viaResync, "a b")
		voter.wantBatchWarning("the voter", false)
	})
}
