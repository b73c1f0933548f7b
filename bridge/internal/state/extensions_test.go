package state_test

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

// extendedRegistry has Protobuf schemas, of which only the second has extensions.
type extendedRegistry struct{ *SchemaRegistry }

func (r extendedRegistry) Schema(ctx context.Context, id bridge.SchemaID) (bridge.Schema, error) {
	s, err := r.SchemaRegistry.Schema(ctx, id)
	s.Type = "PROTOBUF"
	return s, err
}

func (r extendedRegistry) Reader(s bridge.Schema) (bridge.ValueReader, error) {
	return extendedReader(s.Text == "extended"), nil
}

type extendedReader bool

func (r extendedReader) HasExtensions() bool { return bool(r) }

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
