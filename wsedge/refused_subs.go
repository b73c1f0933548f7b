package wsedge

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// This file remembers which subscriptions a session was refused, so that an Inquiry can say why it lacks a record.

// maxRefusedSubs limits the subjects whose refusal a session keeps, because the client chooses them.
const maxRefusedSubs = 8

// A Refusal is the error with which a subscription was refused or ended. Subject is empty if it could not be read.
type Refusal struct{ Subject, Code, Message string }

// Covers reports whether the refused subscription would have selected a record with this subject.
func (r *Refusal) Covers(record subject.Subject) bool {
	asked, err := subject.Parse(r.Subject)
	return err == nil && asked.Topic == record.Topic && asked.Matches(record.Key)
}

// MayCover is like Covers, but is also true for an invalid subject in the record's topic, because nobody can tell
// which keys that should select.
func (r *Refusal) MayCover(record subject.Subject) bool {
	topic, _, _ := strings.Cut(strings.TrimPrefix(r.Subject, "/"), "/")
	_, err := subject.Parse(r.Subject)
	isInvalid := err != nil || r.Code == protocol.CodeBadSubject
	return isInvalid && topic == record.Topic || r.Covers(record)
}

// refusedSubs has a session's last refusal for each subject. A value is never changed after it is stored, so the
// reader, the background reads and an Inquiry share it without the session's lock.
type refusedSubs struct {
	refusals     []Refusal // The newest comes first.
	hasForgotten bool      // Older refusals were evicted because of maxRefusedSubs.
}

// noteRefusal replaces the refusal of a subject. If oe is nil, it only removes the old one.
func (s *session) noteRefusal(text string, oe *protocol.Error) {
	for {
		old := s.refused.Load()
		if old == nil && oe == nil {
			return
		}
		if s.refused.CompareAndSwap(old, old.with(limits.Shorten(text, maxSubjectListed), oe)) {
			return
		}
	}
}

// with returns a changed copy. r may be nil.
func (r *refusedSubs) with(text string, oe *protocol.Error) *refusedSubs {
	next := new(refusedSubs)
	if oe != nil {
		next.refusals = []Refusal{{text, oe.Code, limits.Shorten(oe.Message, 2*maxSubjectListed)}}
	}
	if r == nil {
		return next
	}
	next.hasForgotten = r.hasForgotten
	for _, earlier := range r.refusals {
		switch {
		case earlier.Subject == text:
		case len(next.refusals) == maxRefusedSubs:
			next.hasForgotten = true
		default:
			next.refusals = append(next.refusals, earlier)
		}
	}
	return next
}

// newest returns the newest refusal for which a test holds for one of a record's subjects, or nil. r may be nil.
func (r *refusedSubs) newest(test func(*Refusal, subject.Subject) bool, subjects []subject.Subject) *Refusal {
	if r == nil {
		return nil
	}
	for i := range r.refusals {
		refusal := &r.refusals[i]
		if slices.ContainsFunc(subjects, func(s subject.Subject) bool { return test(refusal, s) }) {
			return refusal
		}
	}
	return nil
}

// mostRelevant returns the refusal that says most about a record with these subjects, or nil. r may be nil.
func (r *refusedSubs) mostRelevant(subjects []subject.Subject) *Refusal {
	if r == nil || len(r.refusals) == 0 {
		return nil
	}
	return cmp.Or(r.newest((*Refusal).Covers, subjects), r.newest((*Refusal).MayCover, subjects), &r.refusals[0])
}
