package state

import "time"

// An index may have been built with a schema that a release before port.Revision3 took from another context of the
// registry. The registry may be down at the first start after the upgrade, so a table remembers which of its schemas
// have been checked, and asks about the others until it gets an answer.

// schemaCheckInterval is the pause between such attempts, each of which may wait for the registry.
const schemaCheckInterval = 10 * time.Second

// mayHaveUsedOtherSchema reports whether the indexes must be built again for that reason.
func (g *generation) mayHaveUsedOtherSchema() bool {
	defer func() { g.schemaCheckAt = time.Now() }()
	for _, use := range g.schemas.list() {
		if use.Checked {
			continue
		}
		mayDiffer, isKnown := g.decoder.CheckEarlier(g.ctx, use.ID, use.Key)
		if mayDiffer {
			return true
		}
		if isKnown {
			g.schemas.setChecked(use)
		}
	}
	return false
}

// rebuildIfOtherSchemaWasUsed ends the generation if the registry has now shown that. The next generation's load
// detects that too, and starts from scratch.
func (g *generation) rebuildIfOtherSchemaWasUsed() {
	isDue := time.Since(g.schemaCheckAt) >= schemaCheckInterval && time.Since(g.schemaRebuildAt) >= schemaRebuildInterval
	if isDue && g.mayHaveUsedOtherSchema() {
		g.schemaRebuildAt = time.Now()
		g.interrupt()
	}
}
