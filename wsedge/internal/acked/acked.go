// Package acked makes a read wait for the publishes that its node has acknowledged, so that apps read their writes.
package acked

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/publish"
)

const warning = "This read may lack a publish that the node has acknowledged, because the node lags by over a second, " +
	"or a producer's open transaction hides the record. A subscription gets it later; repeat a GET."

// Writes are the acknowledged records that a read must wait for. The zero value has none.
type Writes struct {
	publisher *publish.Publisher
	await     func(context.Context) bool
}

// Of returns the records of a subject that the node has acknowledged by now, but not applied yet.
func Of(publisher *publish.Publisher, subject *protocol.Subject) Writes {
	return Writes{publisher, publisher.Backend.UnappliedWrites(subject.Topic, subject.Key, subject.IsPattern())}
}

// Before is Of for a sub or a history. Subs that start with no earlier records promise nothing at `live`, so they need
// none, and get a late record afterwards.
func Before(publisher *publish.Publisher, op *protocol.Op) Writes {
	if op.Kind == protocol.OpHistory || op.State || op.StartsInKafka() || op.History != 0 && !op.Resumed {
		return Of(publisher, &op.Subject)
	}
	return Writes{}
}

// IsEmpty reports whether the read need not wait.
func (w Writes) IsEmpty() bool { return w.await == nil }

// Await returns when the node has the records, or a second after their acknowledgement. Then it counts the read, and
// adds a warning. The caller must hold no CPU permit, unless ctx releases it.
func (w Writes) Await(ctx context.Context, warnings *protocol.Warnings) {
	if !w.IsEmpty() && !w.await(ctx) && !errors.Is(ctx.Err(), context.Canceled) {
		w.publisher.ReadsWithoutWrite.Add(1)
		warnings.Add(warning)
	}
}
