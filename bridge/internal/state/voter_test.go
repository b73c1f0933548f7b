package state_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

func failOffsetsFor(d time.Duration) Option {
	return func(c *bridge.Config) { c.Offsets = failingOffsets{c.Offsets, time.Now().Add(d)} }
}

// A voter cannot finish its index without Kafka, so an edge node that can reach Kafka builds its own. An edge node that
// cannot reach Kafka either keeps waiting. Otherwise all edge nodes would read the topic when Kafka is back.
func TestEdgeOfAVoterWithoutKafka(t *testing.T) {
	const outage = time.Hour
	inShop(t, func(t *testing.T, s *shop) {
		s.deleteRetention = 24 * time.Hour
		s.threeOrders()
		// The voter reaches Kafka later than its edge nodes.
		voter := s.start(t.TempDir(), "", nil, failOffsetsFor(outage+50*time.Second))
		seeing, blind := s.start("", "", voter), s.start("", "", voter, failOffsetsFor(outage))
		time.Sleep(5 * time.Minute)
		new(app).mine("anna").want(seeing, viaResync, "anna/1 anna/2")
		time.Sleep(outage)
		new(app).mine("anna").want(blind, viaResync, "anna/1 anna/2")
		blind.wantFetched("without Kafka at first", 0)
	})
}

// manifestPeers calls f with the manifest at the start of each index transfer. f may change the manifest.
type manifestPeers struct {
	statePeers
	f func(*state.Manifest) error // An error from f aborts the transfer after the manifest.
}

func withManifests(f func(*state.Manifest) error) Option {
	return func(c *bridge.Config) { c.Peers = manifestPeers{c.Peers.(statePeers), f} }
}

func (p manifestPeers) Index(ctx context.Context, topic string, settings uint64, emit func([]byte) error) error {
	var n *state.Manifest
	return p.statePeers.Index(ctx, topic, settings, func(chunk []byte) error {
		if n != nil || len(chunk) == 0 {
			return emit(chunk)
		}
		broken := errors.Join(json.Unmarshal(chunk, &n), p.f(n))
		chunk, err := json.Marshal(n)
		return errors.Join(err, emit(chunk), broken)
	})
}

// slowReplays delays each fetch.
type slowReplays struct {
	bridge.Replayer
	each time.Duration
}

func (s slowReplays) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	return s.Replayer.Replay(ctx, r, func(f bridge.Fetched) error { time.Sleep(s.each); return emit(f) })
}

// The first transfer fails after a long wait for the voter's build. That wait must not count against the timeout for
// failing transfers.
func TestEdgeAsksAgainAfterALongWait(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.writeLargeOrders(6)
		voter, breaks := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Replayer = slowReplays{c.Replayer, 2 * time.Minute} }), ErrAway
		edge := s.start("", "", voter, withManifests(func(*state.Manifest) (err error) { err, breaks = breaks, nil; return err }))
		time.Sleep(10 * time.Minute)
		if new(app).mine("anna").sync(edge); breaks != nil {
			t.Error("no transfer")
		}
		edge.wantFetched("in all", 0)
	})
}

// A voter's clock is hours behind. Its edge node must not take the transferred indexes for too old and request them
// again.
func TestEdgeOfAVoterWithAnotherClock(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		voter, manifests := s.start(t.TempDir(), "", nil), 0
		time.Sleep(time.Minute)
		s.leader.Depose()
		s.order(0, "9", "ben")
		s.order(0, "9", "anna")
		s.compact() // This leaves an offset gap.
		edge := s.start("", "", voter, withManifests(func(n *state.Manifest) error {
			manifests++
			n.SyncedAt = n.SyncedAt.Add(-2 * s.deleteRetention)
			return nil
		}))
		s.leader.TakeLead()
		time.Sleep(time.Minute)
		if new(app).mine("anna").want(edge, viaResync, "anna/1 anna/2 anna/9"); manifests != 2 {
			t.Errorf("%d transfers of two indexes", manifests)
		}
	})
}

// A voter restarts with its clock set back by more than its downtime. The file's timestamps then lie in the future, and
// the file must count as too old instead of new.
func TestStaleFileWithAClockThatWasSetBack(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		(&app{topic: "orders"}).sync(n)
		n.Stop()
		s.missDeletion("1")
		s.leader.TakeLead()
		f, err := rowfile.NewDir(dir, 1<<30).Open("orders")
		if err != nil {
			t.Fatal(err)
		}
		var saved state.Manifest
		read := json.Unmarshal(f.Header().Manifest, &saved)
		saved.SyncedAt, saved.SyncedAtSave = saved.SyncedAt.Add(3*s.deleteRetention), saved.SyncedAtSave.Add(3*s.deleteRetention)
		text, err := json.Marshal(saved)
		if err := errors.Join(read, err, f.Append(nil, text), f.Commit(), f.Close()); err != nil {
			t.Fatal(err)
		}
		n = s.start(dir, "", nil)
		time.Sleep(time.Minute)
		(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
	})
}

// unreachablePeers fails all calls to the leader until a given time.
type unreachablePeers struct {
	statePeers
	until time.Time
	err   error
}

func (p unreachablePeers) CompareSettings(ctx context.Context, node bridge.NodeID, own port.StateSettings) (port.ComparedSettings, error) {
	if time.Now().Before(p.until) {
		return port.ComparedSettings{}, p.err
	}
	return p.n.voter.StateService().CompareSettings(own), nil
}

// An edge node starts while Kafka denies DescribeConfigs, and has no file that shows which topics had a state. It must
// ask the leader instead of answering no_state, which clients do not retry.
func TestEdgeThatStartsWhileDescribeConfigsIsDenied(t *testing.T) {
	compacted := map[string]bool{"orders": true}
	for name, c := range map[string]struct {
		told      map[string]bool // told is what Kafka reports to the voter.
		undecided bool            // undecided means that the voter cannot reach Kafka at first.
		cut       time.Duration
		err       error
		state     bool
	}{
		"the voter has a state":   {told: compacted, state: true},
		"it has none":             {told: map[string]bool{"orders": false}},
		"it was never told":       {},
		"it has not decided yet":  {told: compacted, undecided: true, state: true},
		"it is away for a moment": {told: compacted, cut: 3 * time.Second, err: ErrAway, state: true},
		"it is away for long":     {told: compacted, cut: 30 * time.Second, err: ErrAway, state: true},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.threeOrders()
				before, refusing := &fakePolicies{compacted: c.told}, &fakePolicies{}
				if c.undecided {
					before.set(ErrAway, nil)
				}
				voter := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Policies = before })
				edge := s.start("", "", voter, func(cfg *bridge.Config) {
					cfg.Policies, cfg.Peers = refusing, unreachablePeers{cfg.Peers.(statePeers), time.Now().Add(c.cut), c.err}
				})
				for i := range 40 {
					if view, _ := edge.Topic("orders"); view.State != c.state {
						t.Fatalf("after %d s the topic has a state: %v", i, view.State)
					}
					if time.Sleep(time.Second); i == 20 {
						before.set(nil, c.told)
					}
				}
				if !c.state {
					return
				}
				(&app{topic: "orders"}).want(edge, viaResync, "1 2 3")
				refusing.set(nil, map[string]bool{"orders": false})
				time.Sleep(2 * state.PolicyCheckInterval)
				if view, _ := edge.Topic("orders"); view.State {
					t.Error("the voter counts for more than Kafka")
				}
			})
		})
	}
}
