package state_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
)

// twoContexts decodes values to their own bytes. A request without a subject gets the schema other, or fails.
type twoContexts struct {
	revisedRegistry
	other  string
	isAway *atomic.Bool
}

func (r twoContexts) Schema(context.Context, bridge.SchemaID) (bridge.Schema, error) {
	if r.isAway.Load() {
		return bridge.Schema{}, ErrAway
	}
	return bridge.Schema{Text: r.other}, nil
}

func (twoContexts) SchemaIn(context.Context, string, bridge.SchemaID) (bridge.Schema, error) {
	return bridge.Schema{Text: "own"}, nil
}

// No Raft log has a wrong schema here, so only the registry can tell that a list may have been built with another.
func TestListOfRelease0120WithAnotherContext(t *testing.T) {
	for name, c := range map[string]struct {
		other         string
		isAwayAtFirst bool
	}{
		"one context":             {"own", false},
		"two contexts":            {"other", false},
		"one context, an outage":  {"own", true},
		"two contexts, an outage": {"other", true},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.k.Write(Orders0, "10", Written(1, `{"c":40}`))
				registry := twoContexts{revisedRegistry{NewSchemaRegistry()}, c.other, new(atomic.Bool)}
				dir, mine := t.TempDir(), &app{topic: "mine"}
				run := func(via, readsKafka bool) *shopNode {
					n := s.start(dir, "", nil, func(c *bridge.Config) {
						c.Schemas, c.SchemaTopics = registry, map[string]bool{"orders": true}
					})
					time.Sleep(time.Minute)
					if registry.isAway.Swap(false) {
						if got := n.fetched.Load(); got > 0 {
							t.Errorf("%d records are read from Kafka during the outage", got)
						}
						time.Sleep(time.Minute)
					}
					if got := n.fetched.Load(); got > 0 != readsKafka {
						t.Errorf("start %d reads %d records from Kafka", s.started, got)
					}
					s.order(1, "2", "ben") // This takes the client past the resync point.
					mine.want(n, via, "40/10 ben/2")
					return n
				}
				run(viaResync, true).stopAndEdit(dir, func(m *state.Manifest) {
					m.WriterRevision, m.Schemas[0].Checked = port.Revision2, false
				})
				registry.isAway.Store(c.isAwayAtFirst)
				mayDiffer := c.other != "own"
				run(!mayDiffer, mayDiffer).Stop()
				run(viaResume, false).stopAndEdit(dir, func(m *state.Manifest) {
					if (m.Revision == port.Revision3) != mayDiffer || !m.Schemas[0].Checked {
						t.Errorf("the manifest has the revision %d and the schemas %+v", m.Revision, m.Schemas)
					}
				})
			})
		})
	}
}
