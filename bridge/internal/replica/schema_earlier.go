package replica

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/bridge/port"
)

// Releases before port.Revision3 may have taken a topic's schema from another context of the registry: they ignored
// associations, and repeated a refused request without its subject. A log cannot lose an entry, so their schemas stay
// under the earlier ids, and the registry is asked once more for each. Until it answers, the earlier schema is used, so
// that an upgrade does not depend on the registry. A refusal ends that, because it may be what made that schema wrong.

// inLog returns the schema of a scoped id for the records of a group, or nil. The caller holds the schemas' mu.
func (d *Decoder) inLog(group port.GroupID, scoped port.SchemaID) *KnownSchema {
	s := d.schemas
	set := s.agreed[group]
	k, stored := set.confirmed(scoped), set.confirmed(earlier(scoped))
	if stored == nil {
		if _, isUnmarked := s.unmarked.Load(claim{group, scoped}); isUnmarked {
			stored = set.unmarked(earlier(scoped))
		}
	}
	if stored == nil || stored == k {
		return k
	}
	if k == nil { // The coordinator may be of an earlier release, and this node may know better.
		k = s.checkedSchema(scoped)
	}
	if k == nil && set.by[withMark(unconfirmedMark, scoped)] == nil {
		return stored
	}
	if k != nil && !k.equal(stored.Schema) {
		d.raiseRevision(port.Revision3)
	}
	return k
}

// orEarlier returns the registry's schema for a scoped id, or the earlier one if that is nil.
func (d *Decoder) orEarlier(k *KnownSchema, scoped port.SchemaID) *KnownSchema {
	s := d.schemas
	s.mu.RLock()
	defer s.mu.RUnlock()
	if k == nil {
		return s.earlierSchema(scoped)
	}
	if s.hasOtherEarlier(k, scoped) {
		d.raiseRevision(port.Revision3)
	}
	return k
}

// checkedSchema returns the schema that the registry has given to this release, or nil. The caller holds mu.
func (s *Schemas) checkedSchema(scoped port.SchemaID) *KnownSchema {
	if a := s.results[scoped]; a != nil && a.known != nil {
		return a.known
	}
	return s.inAnyGroup(scoped)
}

// earlierSchema returns the schema that an earlier release has stored, if it may be used. The caller holds mu.
func (s *Schemas) earlierSchema(scoped port.SchemaID) *KnownSchema {
	if a := s.results[scoped]; a != nil && a.isRefused {
		return nil
	}
	if k := s.inAnyGroup(earlier(scoped)); k != nil {
		return k
	}
	return s.inheritedSchema(scoped)
}

// hasOtherEarlier reports whether an earlier release has stored another schema than k. The caller holds mu.
func (s *Schemas) hasOtherEarlier(k *KnownSchema, scoped port.SchemaID) bool {
	differs := func(stored *KnownSchema) bool { return stored != nil && !stored.equal(k.Schema) }
	for _, set := range s.agreed {
		if differs(set.confirmed(earlier(scoped))) {
			return true
		}
	}
	return differs(s.inheritedSchema(scoped))
}

// isRefused reports whether the registry refuses to tell a schema.
func (s *Schemas) isRefused(scoped port.SchemaID) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	a := s.results[scoped]
	return a != nil && a.isRefused
}

// UsesEarlier reports whether records with an id may now be decoded with the schema of an earlier release.
func (d *Decoder) UsesEarlier(id port.SchemaID, key bool) bool {
	s, scoped := d.schemas, d.Scoped(key, id)
	s.mu.RLock()
	defer s.mu.RUnlock()
	return scoped != id && s.checkedSchema(scoped) == nil && s.earlierSchema(scoped) != nil
}

// CheckEarlier asks the registry whether an earlier release may have decoded the records of an id with another schema,
// and raises the topic's revision if so. isKnown is false if the registry does not answer.
//
// The logs alone cannot tell, because they lack the schemas of records from before the cluster's first start. So the
// requests of those releases are sent again, and their answers are only compared.
func (d *Decoder) CheckEarlier(ctx context.Context, id port.SchemaID, key bool) (mayDiffer, isKnown bool) {
	s, scoped := d.schemas, d.Scoped(key, id)
	if scoped == id || id == (port.SchemaID{}) {
		return false, true
	}
	ctx, cancel := context.WithTimeout(ctx, SchemaTimeout)
	defer cancel()
	if k := s.wait(ctx, scoped); k != nil {
		s.mu.RLock()
		mayDiffer = s.hasOtherEarlier(k, scoped)
		s.mu.RUnlock()
		if !mayDiffer {
			mayDiffer, isKnown = s.hasOtherAnswer(ctx, k, port.TopicPart{Topic: d.topic, IsKey: key}, id)
		}
	} else {
		mayDiffer = s.isRefused(scoped)
	}
	if mayDiffer {
		d.raiseRevision(port.Revision3)
	}
	return mayDiffer, mayDiffer || isKnown
}

// hasOtherAnswer reports whether the requests of an earlier release may give another schema than k.
func (s *Schemas) hasOtherAnswer(ctx context.Context, k *KnownSchema, part port.TopicPart, id port.SchemaID) (has, isKnown bool) {
	if len(k.References) > 0 { // Those releases looked for references in any context.
		return true, true
	}
	registry := s.b.cfg.Schemas
	for _, ask := range []func() (port.Schema, error){
		func() (port.Schema, error) { return registry.SchemaIn(ctx, part.DefaultSubject(), id) },
		func() (port.Schema, error) { return registry.Schema(ctx, id) },
	} {
		switch other, err := ask(); {
		case errors.Is(err, port.ErrRegistryRefuses), err == nil && !k.equal(other):
			return true, true
		case err != nil && !errors.Is(err, port.ErrNoSchema):
			return false, false
		}
	}
	return false, true
}
