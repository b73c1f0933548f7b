package sched

import "sync/atomic"

// A Field holds the Scheduler of a released type. That type embeds it under an unexported alias, because an exported
// field would freeze this package's names.
type Field struct{ s atomic.Pointer[Scheduler] }

func (f *Field) field() *Field { return f }

// An Owner embeds a Field.
type Owner interface{ field() *Field }

// Of returns an owner's Scheduler.
func Of(o Owner) *Scheduler { return o.field().s.Load() }

// Set sets it.
func Set(o Owner, s *Scheduler) { o.field().s.Store(s) }
