package state_test

import (
	"context"
	"maps"
	"testing"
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

// Clients move between old and new nodes without a resync, until a record's schema has extensions.
func TestExtensionsBesideAnOlderNode(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Write(Orders0, "1", Written(1, ""))
		older := s.start(t.TempDir(), "", nil, withExtensions, func(c *bridge.Config) { c.Peers = peersWithoutExtensions{c.Peers.(statePeers)} })
		newer, all := s.start(t.TempDir(), "", nil, withExtensions), &app{topic: "orders"}
		time.Sleep(time.Minute)
		all.want(older, viaResync, "1")
		all.want(newer, viaResume, "1")
		if serviceOf(newer).LackedExtensions("orders", false) {
			t.Error("an upgrade makes clients resync although no schema has extensions")
		}

		s.k.Write(Orders0, "2", Written(2, ""))
		time.Sleep(time.Minute)
		all.want(older, viaResync, "1 2")
		all.want(newer, viaResync, "1 2")
		if !serviceOf(newer).LackedExtensions("orders", false) || serviceOf(newer).LackedExtensions("orders", true) {
			t.Error("want a resync after an upgrade, and none after a restart")
		}
		older.Stop()
		time.Sleep(5 * time.Minute)
		s.k.Write(Orders0, "3", Written(2, ""))
		time.Sleep(time.Second)
		all.want(newer, viaResync, "1 2 3")
		all.want(newer, viaResume, "1 2 3")
	})
}

func TestKeysHaveNoExtensions(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Write(Orders0, Written(2, "7"), Written(2, ""))
		n := s.start(t.TempDir(), "", nil, withExtensions, func(c *bridge.Config) { c.SchemaKeys = c.SchemaTopics })
		(&app{topic: "orders"}).want(n, viaResync, "7")
		(&app{topic: "mine"}).want(n, viaResync, "anna/7")
	})
}
