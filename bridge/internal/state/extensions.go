package state

// This file handles upgrades from releases up to 4f2380a1, which leave out the Protobuf extensions of a registry's
// schemas. Keys and subjects are the same in all releases, so the indexes stay valid. But clients may have stored rows
// without extensions, so they resync if a table uses such a schema. Other tables notice nothing of the upgrade.
//
// Those releases also withhold some records with a wide oneof, so such a schema counts as one with extensions. A
// mapping lacks the subjects of these records, and its index is built again.

// extensionsSentinel is like revisionSentinel, for nodes that are newer than release 4f2380a1.
const extensionsSentinel = "/extensions"

// extensionsMark is added to the settings hash of an index whose values can have extensions.
const extensionsMark = 2

// settingsHashIn returns the settings hash that a manifest has for the index, unless the settings have changed. After a
// rollback, the mark makes the older release build its own index, and resync its clients.
func (x *index) settingsHashIn(m *manifest) uint64 {
	if m.HasExtensions {
		return x.settingsHashFor(m.Revised) + extensionsMark
	}
	return x.settingsHashFor(m.Revised)
}

// noteExtensions sets hasExtensions if the node knows that one of the table's schemas has some.
func (t *table) noteExtensions() {
	if !t.decoder.ShowsExtensions() || t.hasExtensions.Load() {
		return
	}
	for _, use := range t.schemas.list() {
		for _, known := range t.decoder.Known(use.ID) {
			if !use.Key && t.svc.replica.Schemas().ShowsMore(known, use.ID) {
				t.hasExtensions.Store(true)
			}
		}
	}
}

// lackedExtensions reports whether the release that wrote a manifest has given clients rows without their extensions.
func (g *generation) lackedExtensions(m *manifest) bool {
	if m.KnowsExtensions || !g.decoder.ShowsExtensions() {
		return false
	}
	find, cancel := g.decoder.FindOrAsk(g.ctx)
	defer cancel()
	for _, use := range m.Schemas {
		if !use.Key && g.svc.replica.Schemas().ShowsMore(find(use.ID, false), use.ID) {
			g.hasExtensions.Store(true)
			return true
		}
	}
	return false
}

// mayLackSubjects reports whether the release that saved an index could not read values that may be readable now.
func (g *generation) mayLackSubjects(x *index, m *manifest) bool {
	unreadable := m.Indexes[x.name].Unreadable
	return x.mapping != nil && (len(unreadable.Keys) > 0 || unreadable.Before != nil) && g.lackedExtensions(m)
}
