package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file serves the lookups of rules in permission tables, which are the topics and mappings in Config.Deciding. For
// a list, an outdated state is better than none. For a permission it is worse, because it would admit a removed member.
// So lookups fail closed unless the index is fresh (freshness.go).

// OnKeyLost implements Bridge.OnKeyLost. Call it before Run.
func (s *Service) OnKeyLost(f func(topic string, key []byte)) { s.onKeyLost = f }

// invalidatePermissions reports that any key of the table may have been removed or become uncertain, so that the
// permissions that depend on it are evaluated again. The caller may hold any lock.
func (t *table) invalidatePermissions() {
	if t.isPermissionTable {
		t.svc.onKeyLost(t.topic, nil)
	}
}

// onRecordsOutsideGeneration stops the permissions that depend on a topic that has grown, before readers see the
// records of its new partition. These may remove keys, and only the next generation indexes them. The caller holds
// the partition's lock.
func (s *Service) onRecordsOutsideGeneration(tp port.TopicPartition) {
	t, ok := s.permissionTables.Load(tp.Topic)
	if !ok {
		return
	}
	g := t.(*table).current.Load()
	if g != nil && int(tp.Partition) >= len(g.partitions) && !g.lacksPartition.Swap(true) {
		g.invalidatePermissions()
	}
}

// withRemovalCallback makes keys report each removed key, if the index is a permission table. It returns keys.
func (x *index) withRemovalCallback(keys *keyindex.Index) *keyindex.Index {
	if svc := x.table.svc; svc.isPermissionTable(x.name) {
		keys.OnRemoval(func(key []byte, tag keyindex.Tag) { svc.onKeyLost(x.name, x.keyForRules(key, tag)) })
	}
	return keys
}

// isPermissionTable reports whether a topic or mapping is a permission table, which means that rules depend on it.
func (s *Service) isPermissionTable(name string) bool { return slices.Contains(s.cfg.Deciding, name) }

// These errors say why a permission table cannot be used.
var (
	errNoTopic    = errors.New("the node does not know this topic yet, or Kafka does not have it")
	errIndexing   = errors.New("the node is still reading the topic")
	errUnverified = errors.New("the node has not yet read up to the end of the topic in Kafka")
	errBehind     = fmt.Errorf("the node is more than %v behind Kafka in this topic: "+
		"look for an open transaction that hides the records of other producers, at the lag, and whether the Kafka user may read it", maxLag)
)

// indexForPermissions returns the index of a topic or mapping if it is fresh enough for permissions, and else an error
// that says why not.
func (s *Service) indexForPermissions(name string) (*index, error) {
	s.mu.Lock()
	t := s.tables[s.sourceOf(name)]
	d := s.decisions[name]
	isDecided := d != nil
	noStateReason := ""
	if isDecided {
		noStateReason = d.noStateReason
	}
	s.mu.Unlock()

	switch {
	case noStateReason != "":
		return nil, errors.New("it has no state, because " + noStateReason)
	case !isDecided:
		return nil, errNoTopic
	case t == nil:
		return nil, errIndexing
	}
	g, x := t.serving(), t.index(name)
	if g == nil || x == nil {
		return nil, errIndexing
	}
	return x, g.whyNotFresh()
}

// whyNotFresh returns why permissions cannot rely on the generation's indexes, or nil if they can.
func (g *generation) whyNotFresh() error {
	if g.ctx.Err() != nil || g.lacksPartition.Load() {
		return errIndexing
	}
	switch freshness(g.freshness.Load()) {
	case unverified:
		return errUnverified
	case behind:
		return errBehind
	}
	return nil
}

// tombstonesPerKey is how many tombstones count as one key against the limit in Keys. A tombstone causes no further
// lookup, and a busy table has many, which must not use up the limit and so deny a member.
const tombstonesPerKey = 32

// Keys implements Bridge.Keys.
func (s *Service) Keys(name string, key []byte, prefix bool, most int, visit func(key []byte, certain bool) bool) (seen int, err error) {
	x, err := s.indexForPermissions(name)
	if err != nil {
		return 0, err
	}
	g := x.table.current.Load()
	own := x.table.indexes[0]
	own.mu.Lock()
	watermark := own.unreadable.uncertainRowsWatermark
	own.mu.Unlock()

	x.mu.Lock()
	defer x.mu.Unlock()
	if g == nil || g.whyNotFresh() != nil { // The next generation may have replaced the keys since the check above.
		return 0, errIndexing
	}
	tombstones := 0
	x.keys.Each(key, prefix, func(found []byte, exists bool, tag keyindex.Tag) bool {
		certain := x.isCertain(found, exists, &watermark)
		if !certain {
			x.uncertainAt.Store(mono.Now())
		}
		if exists && certain { // A row that the lookup matches only in a hidden segment counts like a deleted one.
			found = x.keyForRules(found, tag)
			exists = bytes.HasPrefix(found, key)
		}
		if !exists && certain {
			tombstones++
			if tombstones%tombstonesPerKey == 0 {
				seen++
			}
			return seen <= most
		}
		seen++
		return seen <= most && visit(found, certain)
	})
	return seen, nil
}

// uncertainWarningPeriod is how long the warning lasts after a rule has looked up an uncertain key.
const uncertainWarningPeriod = time.Minute

// permissionWarnings returns a warning for each permission table that causes clients to be denied, except while the
// table is still being loaded.
func (s *Service) permissionWarnings() (out []port.TopicWarning) {
	for _, name := range s.cfg.Deciding {
		x, err := s.indexForPermissions(name)
		switch {
		case errors.Is(err, errIndexing), errors.Is(err, errUnverified):
		case errors.Is(err, errNoTopic) && s.cfg.Now().Sub(s.startedAt) < policyTimeout:
		case err != nil:
			message := fmt.Sprintf("clients get no permission that depends on %s: %v", name, err)
			out = append(out, port.TopicWarning{Topic: name, Kind: port.ProblemPermissions, Message: message})
		case x.uncertainAt.Load() != 0 && mono.Now()-x.uncertainAt.Load() < int64(uncertainWarningPeriod):
			out = append(out, port.TopicWarning{Topic: name, Message: fmt.Sprintf(uncertainKeyWarning, name, x.table.topic)})
		}
	}
	return out
}

const uncertainKeyWarning = "some clients get no permission from %s, because a record of %s cannot be read and may have changed their rows: " +
	"the log says which record. Correct its format, or write those rows again"
