package state_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// stopAndEdit stops a node, and changes its manifest.
func (n *shopNode) stopAndEdit(dir string, edit func(*state.Manifest)) {
	n.Stop()
	f, err := rowfile.NewDir(dir, 1<<30).Open("orders")
	if err != nil {
		n.s.t.Fatal(err)
	}
	var saved state.Manifest
	read := json.Unmarshal(f.Header().Manifest, &saved)
	edit(&saved)
	text, err := json.Marshal(saved)
	if err := errors.Join(read, err, f.Append(nil, text), f.Commit(), f.Close()); err != nil {
		n.s.t.Fatal(err)
	}
}

// withoutRevision makes a manifest one of release 0.10.0.
func withoutRevision(m *state.Manifest) { m.WriterRevision, m.Revision, m.RecordFormat = 0, 0, "" }

// revisedRegistry decodes keys and values to their own bytes. Revisions 1 and 2 concern its last two schemas.
type revisedRegistry struct{ *SchemaRegistry }

func (revisedRegistry) Reader(s bridge.Schema) (bridge.ValueReader, error) {
	return revisedReader(s.Text), nil
}

type revisedReader string

func (revisedReader) AppendJSON(dst, value []byte) ([]byte, error) { return append(dst, value...), nil }

func (r revisedReader) Revision() port.Revision {
	return map[revisedReader]port.Revision{"revised": 1, "revised again": 2}[r]
}

func withRevisedSchemas(c *bridge.Config) {
	orders := map[string]bool{"orders": true}
	c.Schemas, c.SchemaTopics, c.SchemaKeys = revisedRegistry{NewSchemaRegistry("same", "revised", "revised again")}, orders, orders
}

// Only the file has the row, because each node starts from a Raft snapshot.
func TestDecoderRevisionInAnUpgrade(t *testing.T) {
	for name, c := range map[string]struct {
		key, value string
		isRevised  bool
	}{
		"no change":    {Written(1, "10"), Written(1, `{"c":40,"total":4E+1}`), false},
		"a field":      {Written(1, "10"), Written(1, `{"c":4E+1}`), true},
		"a key":        {Written(1, "1E+1"), Written(1, `{"c":40}`), true},
		"a new reader": {Written(1, "10"), Written(2, `{"c":40}`), true},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.k.Write(Orders0, c.key, c.value)
				dir, mine := t.TempDir(), &app{topic: "mine"}
				run := func(via, readsKafka bool) *shopNode {
					n := s.start(dir, "", nil, withRevisedSchemas)
					time.Sleep(time.Minute)
					if got := n.fetched.Load(); got > 0 != readsKafka {
						t.Errorf("start %d reads %d records from Kafka", s.started, got)
					}
					s.order(1, "2", "ben") // This takes the client past the resync point.
					mine.want(n, via, "40/10 ben/2")
					return n
				}
				run(viaResync, true).stopAndEdit(dir, withoutRevision)
				run(!c.isRevised, c.isRevised).Stop()
				run(viaResume, false).stopAndEdit(dir, func(m *state.Manifest) {
					if (m.RecordFormat != "") != c.isRevised {
						t.Errorf("in a rollback, release 0.10.0 finds the format %q", m.RecordFormat)
					}
					m.Revision = port.CurrentRevision + 1
					m.RecordFormat = fmt.Sprint(" revision ", m.Revision)
				})
				run(viaResync, true) // This is the rollback from a later release.
			})
		})
	}
}

// Release 0.11.0 has revision 1. It gave the text key 20E-1 the subject of the key 2.
func TestDecoderRevisionAfterRevision1(t *testing.T) {
	withFormat := func(c *bridge.Config) {
		var met port.HighestRevision
		format := &port.RecordFormat{Name: "keys", Key: port.Decoded, Revision: met.Load}
		format.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
			if string(r.Key) == "20E-1" {
				met.Raise(port.Revision2)
			}
			return r, nil
		}
		c.Formats = func(string) *port.RecordFormat { return format }
	}
	for name, c := range map[string]struct {
		key, value string
		saved      port.Revision
		isRevised  bool
	}{
		"no change":                    {"2", `{"c":40}`, 0, false},
		"a number of Flink":            {"2", `{"c":4E+1}`, 1, false},
		"a text key":                   {"20E-1", `{"c":4E+1}`, 1, true},
		"a key that has left the file": {"2", `{"c":40}`, 1, true},
		"a bare decimal":               {"2", Written(3, `{"c":4E+1}`), 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.k.Write(Orders0, c.key, c.value)
				dir, mine := t.TempDir(), &app{topic: "mine"}
				run := func(via, readsKafka bool) *shopNode {
					n := s.start(dir, "", nil, withRevisedSchemas, withFormat)
					time.Sleep(time.Minute)
					if got := n.fetched.Load(); got > 0 != readsKafka {
						t.Errorf("start %d reads %d records from Kafka", s.started, got)
					}
					s.order(1, "3", "ben") // This takes the client past the resync point.
					mine.want(n, via, "40/"+c.key+" ben/3")
					return n
				}
				run(viaResync, true).stopAndEdit(dir, func(m *state.Manifest) {
					m.WriterRevision, m.Revision = 1, c.saved
					m.RecordFormat = []string{"keys", "keys revision 1"}[c.saved]
				})
				run(!c.isRevised, c.isRevised).Stop()
				run(viaResume, false)
			})
		})
	}
}

// An older node may have given the record to the client, although no file has it.
func TestDecoderRevisionThatRisesLater(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir, mine := t.TempDir(), &app{topic: "mine"}
		n := s.start(dir, "", nil)
		settings := func() uint64 {
			list, err := n.State(Context(t), bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine"}, Prefix: true, Most: 9})
			if err != nil {
				t.Fatal(err)
			}
			return list.Settings
		}
		time.Sleep(time.Minute)
		s.order(1, "2", "ben")
		mine.sync(n)
		before := settings()
		s.k.Write(Orders0, "1", `{"c":4E+1}`)
		time.Sleep(10 * time.Millisecond)
		mine.want(n, viaResync, "40/1 ben/2")
		if settings() == before {
			t.Error("the ETags are those of an older node")
		}
		time.Sleep(time.Minute)
		s.k.Write(Orders0, "3", `{"c":5E+1}`)
		time.Sleep(time.Minute)
		mine.sync(n)
		s.order(0, "1", "")
		mine.want(n, viaResume, "50/3 ben/2")

		edge := s.start("", "", n)
		time.Sleep(time.Second)
		mine.want(edge, viaResume, "50/3 ben/2")
		edge.wantFetched("on an edge node", 0)
	})
}

// peersWithoutRevision asks for indexes and reports settings as release 0.10.0 does.
type peersWithoutRevision struct{ statePeers }

func (p peersWithoutRevision) Index(ctx context.Context, topic string, settings uint64, emit func([]byte) error) error {
	return p.statePeers.Index(ctx, topic, settings-uint64(port.CurrentRevision)<<8, emit)
}

func (p peersWithoutRevision) CompareSettings(ctx context.Context, to bridge.NodeID, own port.StateSettings) (port.ComparedSettings, error) {
	sentinel := fmt.Sprint("/decoder ", port.CurrentRevision)
	own.Hashes = maps.Clone(own.Hashes)
	delete(own.Hashes, sentinel)
	answer, err := p.statePeers.CompareSettings(ctx, to, own)
	if err == nil {
		answer.Changed[sentinel] = 1 // That release never marks its hashes.
	}
	return answer, err
}

func TestDecoderRevisionBesideAnOlderEdge(t *testing.T) {
	for customer, via := range map[string]bool{"40": viaResume, "4E+1": viaResync} {
		inShop(t, func(t *testing.T, s *shop) {
			s.k.Write(Orders0, "1", `{"c":`+customer+`}`)
			voter, mine := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
			older := s.start("", "", voter, func(c *bridge.Config) { c.Peers = peersWithoutRevision{c.Peers.(statePeers)} })
			time.Sleep(time.Minute)
			if (older.indexBytes.Load() > 0) != (via == viaResume) {
				t.Errorf("%s: the edge node has got %d bytes of indexes", customer, older.indexBytes.Load())
			}
			s.order(0, "2", "ben")
			mine.want(older, viaResync, "40/1 ben/2")
			mine.want(voter, via, "40/1 ben/2")

			older.Stop()
			time.Sleep(5 * time.Minute)
			s.order(0, "3", "ben")
			mine.sync(voter)
			mine.want(voter, viaResume, "40/1 ben/2 ben/3")
		})
	}
}

// The hashes are those of release 0.10.0, whose frames a node may copy only if no revision can concern them.
func TestDecoderRevisionOfACache(t *testing.T) {
	for source, released := range map[string]uint64{"orders": 0xa866aaba434a4ea5, "other": 0xbc66c20d5428b6f8} {
		synctest.Test(t, func(t *testing.T) {
			k := NewKafka()
			n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine="+source+":${value.c}"))
			n.TopicsChanged(TopicMap("orders", 1, 1))
			n.TakeLead()
			k.Write(Orders0, "1", "{}")
			n.WantNext(Orders0, 1)
			if err := n.LocalCached(t.Context(), Orders0, At(1, 1), func(run bridge.CachedRun) error {
				if (run.Settings == released) != (source == "other") {
					t.Errorf("with a mapping of %s, the hash is %#x", source, run.Settings)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		})
	}
}
