package state

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// This file reloads a table's lists once if a release decodes one of its records differently: see port.Revision. It
// knows nothing about what has changed, so a new revision needs no code here.

// decoderSentinel is like revisionSentinel, for the nodes that have this release's revision.
var decoderSentinel = fmt.Sprint("/decoder ", port.CurrentRevision)

// revisionMark is added to a settings hash. It leaves the lowest bits to the marks of revision.go and extensions.go.
func revisionMark(r port.Revision) uint64 { return uint64(r) << 8 }

// metRevision returns the highest revision that has changed a record of the table which this process has met.
func (t *table) metRevision() port.Revision {
	r := t.decoder.Revision()
	for _, x := range t.indexes[1:] {
		r = max(r, x.mapping.MetRevision())
	}
	return r
}

// updateRevision returns the table's revision. If that has risen, it first opens the resync points, because another
// release may have given the record to clients. The saved revision must be loaded, and no index may be locked.
func (t *table) updateRevision() port.Revision {
	if met := t.metRevision(); met > t.revision.Load() {
		for _, x := range t.indexes {
			x.openResyncPointForSettings()
		}
		t.revision.Raise(met)
	}
	return t.revision.Load()
}

// revisionSuffix follows the name of the format in a manifest, so that an earlier release discards the file.
func revisionSuffix(r port.Revision) string {
	if r == 0 {
		return ""
	}
	return fmt.Sprint(" revision ", r)
}

// setRevision records that this release has checked the rows, and has found them to be of a revision.
func (m *manifest) setRevision(r port.Revision) {
	m.RecordFormat = strings.TrimSuffix(m.RecordFormat, revisionSuffix(m.Revision)) + revisionSuffix(r)
	m.Revision, m.WriterRevision = r, port.CurrentRevision
}

// findSchemas raises the decoder's revision to that of some schemas, and reports whether all are available.
func (g *generation) findSchemas(used []schemaUse) (hasAll bool) {
	find, cancel := g.decoder.FindOrAsk(g.ctx)
	defer cancel()
	hasAll = true
	for _, use := range used {
		// The id of port.Withheld names no schema.
		hasAll = (use.ID == port.SchemaID{} || find(use.ID, use.Key) != nil) && hasAll
	}
	return hasAll
}

var (
	errOtherRevision   = errors.New("another release has decoded some of its records differently")
	errUnknownRevision = errors.New("it lacks rows or schemas that an earlier release may have decoded differently")
)

// checkDecoderRevision returns an error if the release that wrote a file has decoded one of its rows differently. Only
// the rows can tell that, so the first start after an upgrade decodes them all.
func (g *generation) checkDecoderRevision(f *rowfile.File, m *manifest) error {
	switch {
	case m.Revision > port.CurrentRevision:
		return errOtherRevision
	case m.WriterRevision >= port.CurrentRevision || m.Indexes == nil || !g.svc.cfg.MayBeRevised(g.topic):
		return nil
	case !g.findSchemas(m.Schemas):
		return errUnknownRevision
	}
	check := func() error {
		if g.metRevision() > m.WriterRevision {
			return errOtherRevision
		}
		return nil
	}
	if err := check(); err != nil || !g.decoder.KeysDecoded && len(g.indexes) == 1 {
		return err
	}
	if f.Header().Chunks[g.topic] == 0 { // The disk store had an outage, and has no rows to check.
		return errUnknownRevision
	}
	permit := limiter.Permit{Of: g.svc.scanPermits}
	defer permit.Release()
	for _, p := range g.partitions {
		topic := f.Header().Partitions[p.TP.Partition].Topic
		err := f.Scan(p.TP.Partition, 0, func(records []port.Record) error {
			if err := permit.Acquire(g.ctx); err != nil {
				return err
			}
			for _, r := range g.svc.replica.Schemas().Decode(g.ctx, p.Partition, topic, records) {
				for _, x := range g.indexes[1:] {
					_, _, _ = x.mapping.KeysOf(nil, r) // Only its effect on the revision matters.
				}
			}
			return check()
		})
		if err != nil {
			return err
		}
	}
	if g.metRevision() < m.Revision { // The record that raised it has left the file, and may have replaced another row.
		return errUnknownRevision
	}
	return nil
}
