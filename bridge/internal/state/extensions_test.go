package state_test

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// extendedRegistry has Protobuf schemas, of which only the second has extensions.
type extendedRegistry struct{ *SchemaRegistry }

func (r extendedRegistry) Schema(ctx context.Context, id bridge.SchemaID) (bridge.Schema, error) {
	s, err := r.SchemaRegistry.Schema(ctx, id)
	s.Type = "PROTOBUF"
	return s, err
}

func (r extendedRegistry) SchemaIn(ctx context.Context, _ string, id bridge.SchemaID) (bridge.Schema, error) {
	return r.Schema(ctx, id)
}

func (r extendedRegistry) Reader(s bridge.Schema) (bridge.ValueReader, error) {
	return extendedReader(s.Text == "extended"), nil
}

type extendedReader bool

func (r extendedReader) ShowsMore() bool { return bool(r) }

func (extendedReader) AppendJSON(dst, _ []byte) ([]byte, error) {
	return append(dst, `{"c":"anna"}`...), nil
}

func (extendedReader) AppendKeyJSON(dst, key []byte) ([]byte, error) { return append(dst, key...), nil }

func withExtensions(c *bridge.Config) {
	c.Schemas, c.SchemaTopics = extendedRegistry{NewSchemaRegistry("plain", "extended")}, map[string]bool{"orders": true}
}

// peersWithoutExtensions reports settings as release 4f2380a1 does.
type peersWithoutExtensions struct{ statePeers }

func (p peersWithoutExtensions) CompareSettings(ctx context.Context, to bridge.NodeID, own port.StateSettings) (port.ComparedSettings, error) {
	own.Hashes = maps.Clone(own.Hashes)
	delete(own.Hashes, "/extensions")
	answer, err := p.statePeers.CompareSettings(ctx, to, own)
	if err == nil {
		answer.Changed["/extensions"] = 1 // That release never marks its hashes.
	}
	return answer, err
}

// Clients move from an old node to a new one without a resync, unless a record's schema has extensions.
func TestExtensionsBesideAnOlderNode(t *testing.T) {
	for id, via := range map[uint32]bool{1: viaResume, 2: viaResync} {
		inShop(t, func(t *testing.T, s *shop) {
			s.k.Write(Orders0, "1", Written(id, ""))
			older := s.start(t.TempDir(), "", nil, withExtensions, func(c *bridge.Config) { c.Peers = peersWithoutExtensions{c.Peers.(statePeers)} })
			newer, all := s.start(t.TempDir(), "", nil, withExtensions), &app{topic: "orders"}
			time.Sleep(time.Minute)
			s.order(0, "2", "ben") // This takes the client past the resync point of the start.
			all.want(older, viaResync, "1 2")
			all.want(newer, via, "1 2")
			if serviceOf(newer).LackedExtensions("orders", false) != (id == 2) || serviceOf(newer).LackedExtensions("orders", true) {
				t.Errorf("schema %d: only an upgrade with extensions must make clients resync", id)
			}

			older.Stop()
			time.Sleep(5 * time.Minute)
			s.order(0, "3", "ben")
			all.want(newer, via, "1 2 3")
			all.want(newer, viaResume, "1 2 3")
		})
	}
}

func TestKeysHaveNoExtensions(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Write(Orders0, Written(2, "7"), Written(2, ""))
		n := s.start(t.TempDir(), "", nil, withExtensions, func(c *bridge.Config) { c.SchemaKeys = c.SchemaTopics })
		(&app{topic: "orders"}).want(n, viaResync, "7")
		(&app{topic: "mine"}).want(n, viaResync, "anna/7")
	})
}

// An older node has the hash of a cache without extensions, so a newer one copies its frames only if they are the same.
func TestCacheWithExtensionsHasOtherSettings(t *testing.T) {
	settings := make(map[uint32]uint64)
	for _, id := range []uint32{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			k := NewKafka()
			n := NewRaft().AddNode(t, k, "n1", withExtensions)
			n.TopicsChanged(TopicMap("orders", 1, 1))
			n.TakeLead()
			k.Write(Orders0, "1", Written(id, ""))
			n.WantNext(Orders0, 1)
			if err := n.LocalCached(t.Context(), Orders0, At(1, 1), func(run bridge.CachedRun) error {
				settings[id] = run.Settings
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		})
	}
	if settings[1] == settings[2] {
		t.Errorf("the hashes are %v", settings)
	}
}

// releasedRegistry reads values as release 4f2380a1 does. With withholds, they have a oneof that is too wide for it.
type releasedRegistry struct {
	extendedRegistry
	withholds bool
}

func (r releasedRegistry) Reader(bridge.Schema) (bridge.ValueReader, error) { return r, nil }

func (r releasedRegistry) AppendJSON(dst, value []byte) ([]byte, error) {
	if r.withholds {
		return dst, errors.New("the value would become too long")
	}
	return extendedReader(false).AppendJSON(dst, value)
}

func withReleasedReader(withholds bool) Option {
	return func(c *bridge.Config) {
		withExtensions(c)
		c.Schemas = releasedRegistry{c.Schemas.(extendedRegistry), withholds}
	}
}

// asReleased drops the fields of a manifest that release 4f2380a1 does not know.
func asReleased(m *state.Manifest) error {
	m.KnowsExtensions, m.HasExtensions = false, false
	return nil
}

// stopAsReleased stops a node, and leaves its manifest as release 4f2380a1 reads and writes it.
func (n *shopNode) stopAsReleased(dir string) {
	n.Stop()
	f, err := rowfile.NewDir(dir, 1<<30).Open("orders")
	if err != nil {
		n.s.t.Fatal(err)
	}
	var saved state.Manifest
	read := errors.Join(json.Unmarshal(f.Header().Manifest, &saved), asReleased(&saved))
	text, err := json.Marshal(saved)
	if err := errors.Join(read, err, f.Append(nil, text), f.Commit(), f.Close()); err != nil {
		n.s.t.Fatal(err)
	}
}

// A single node has no older peer, so only its manifest says what clients have stored. A restart changes nothing.
func TestExtensionsInAnUpgradeAndARollback(t *testing.T) {
	for id, via := range map[uint32]bool{1: viaResume, 2: viaResync} {
		inShop(t, func(t *testing.T, s *shop) {
			dir, all := t.TempDir(), &app{topic: "orders"}
			settings := make(map[string]uint64)
			run := func(name string, reader Option, via bool) *shopNode {
				n := s.start(dir, "", nil, reader)
				time.Sleep(time.Minute)
				s.order(1, "2", "ben") // This takes the client past the resync point.
				all.want(n, via, "1 2")
				list, err := n.State(Context(t), bridge.StateQuery{TP: Orders0, Prefix: true, Most: 1})
				if err != nil {
					t.Fatal(err)
				}
				settings[name] = list.Settings
				return n
			}
			s.k.Write(Orders0, "1", Written(id, ""))
			run("before", withReleasedReader(false), viaResync).stopAsReleased(dir)
			run("upgrade", withExtensions, via).Stop()
			run("restart", withExtensions, viaResume).stopAsReleased(dir)
			run("rollback", withReleasedReader(false), via)
			if (settings["before"] == settings["upgrade"]) != (id == 1) || settings["upgrade"] != settings["restart"] {
				t.Errorf("schema %d: only extensions must change the ETags, whose settings are %v", id, settings)
			}
		})
	}
}

func TestWithheldRowsReturnToAMappingInAnUpgrade(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Write(Orders0, "1", Written(2, ""))
		dir := t.TempDir()
		older := s.start(dir, "", nil, withReleasedReader(true))
		time.Sleep(time.Minute)
		(&app{topic: "mine"}).want(older, viaResync, "")
		edge := s.start("", "", older, withExtensions, withManifests(asReleased))
		time.Sleep(time.Second)
		(&app{topic: "mine"}).want(edge, viaResync, "anna/1")
		older.stopAsReleased(dir)
		(&app{topic: "mine"}).want(s.start(dir, "", nil, withExtensions), viaResync, "anna/1")
	})
}
