package mirror

import (
	"context"

	"github.com/tidewire/tidewire/bridge/port"
)

// checkRows compares the mirror with the rows that lists have.
func (r *Result) checkRows(ctx context.Context, f *Forecast, rows port.RowTimes) error {
	if rows.Oldest <= 0 || r.Method == ByTime {
		return nil
	}
	if f.revertsRows {
		f.findings = append(f.findings, rowsReverted)
	}
	err := r.checkOldestRow(ctx, f, rows.Oldest)
	if err != nil || len(r.partition.Samples) > 0 || r.log.latest == 0 {
		return err
	}
	// The table has been quiet since the cluster's start, so only its rows can show that mirroring stopped before that.
	afterRow, err := r.log.firstFrom(ctx, rows.Newest)
	if err != nil {
		return err
	}
	afterDeletion, err := r.log.firstFrom(ctx, rows.NewestDeletion)
	switch r.log.latest {
	case afterRow.offset:
		f.isVague, f.findings = true, append(f.findings, newestRowsAbsent)
	case afterDeletion.offset:
		f.isVague, f.findings = true, append(f.findings, deletionAbsent)
	}
	return err
}

// checkOldestRow finds a mirror that began after the oldest row of a list was written. Samples cannot show that,
// because compaction removes them too, and because rows may be older than the cluster.
func (r *Result) checkOldestRow(ctx context.Context, f *Forecast, row int64) error {
	found, err := r.log.firstFrom(ctx, row)
	mayBeLag := f.oldestAbsent != 0 && row >= f.oldestAbsent
	if err != nil || found.record != nil && found.record.timestamp == row || mayBeLag {
		return err
	}
	// If the mirror has an older record, it has replaced the row or will get it.
	first, err := r.log.firstFrom(ctx, 0)
	if err != nil || found.offset > first.offset {
		return err
	}
	policy, err := r.log.policy()
	hasExpired := !mustHave(policy, row) && (policy.Retention > 0 || r.log.earliest > 0)
	if err != nil || hasExpired || policy.SetsTimestamps && r.log.latest > 0 {
		return err
	}
	hasRow := false // Timestamps may be out of order.
	_, err = r.log.scan(ctx, first.offset, min(first.offset+r.log.scanBudget.offsets, r.log.latest), func(record *port.Record) {
		hasRow = hasRow || record.Timestamp == row
	})
	if !hasRow {
		f.isVague = true
		f.findings = append(f.findings, rowsAbsent)
	}
	return err
}
