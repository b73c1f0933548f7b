package wsedge

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// This file tells operators how sessions stand to one record. Nodes of different releases exchange its
// types as JSON.

// maxInquired limits the sessions in an answer, and the subscriptions and rights of each.
const maxInquired = 20

// An Inquiry asks about a record.
type Inquiry struct {
	// User is a user, or the id of a session. Empty: all sessions that subscribe to the record, or were refused.
	User      string
	Topics    []string // in which the record is, or might have been
	Partition int32
	// Frames has the payload of the record's frame for each of its subjects. Nil: filters cannot be tested.
	Frames map[string][]byte
}

// An InquiryAnswer has the first sessions that an Inquiry selects, and counts them all.
type InquiryAnswer struct {
	Sessions []InquiredSession
	All      int
}

// An InquiredSession has what a session may do, and does, in the topics of an Inquiry.
type InquiredSession struct {
	ID, User, Remote string
	Blocked          bool
	Rights           []string // to subscribe
	Dropped          string   // why a right of its token was ignored
	MayRead          bool     // one of the record's subjects
	Rules            []RuleFinding
	Refused          *Refusal               // Of several refusals, this one says most about the record.
	ForgotRefusals   bool                   // The session has had more refusals than it keeps.
	Subscriptions    []InquiredSubscription // those to the record first
}

// A RuleFinding has the verdict of a rule for one of the record's subjects.
type RuleFinding struct {
	Subject, Rule   string
	Allows, InDoubt bool
	Facts           []string // the keys that are there or missing
}

// ExplainRules returns what rules say of some subjects for a member.
func ExplainRules(member auth.Member, tables auth.Tables, subjects []subject.Subject) (out []RuleFinding) {
	for _, s := range subjects[:min(len(subjects), maxInquired)] {
		_, findings := member.Explain(tables, auth.ActionSub, s)
		for _, f := range findings {
			for i, fact := range f.Facts {
				f.Facts[i] = limits.Shorten(fact, 2*maxSubjectListed)
			}
			out = append(out, RuleFinding{
				Subject: limits.Shorten(s.String(), maxSubjectListed),
				Rule:    f.Rule,
				Allows:  f.Verdict == auth.Allowed,
				InDoubt: f.Verdict == auth.Indeterminate,
				Facts:   f.Facts,
			})
		}
	}
	return out[:min(len(out), maxInquired)]
}

// An InquiredSubscription is a subscription, with its positions in the record's partition.
type InquiredSubscription struct {
	Subject  string
	Covers   string // one of the record's subjects; empty: none
	Filter   string
	Names    []string // of the fields in the filter
	Unfit    bool     // the record does not fit the filter
	State    bool
	From, At bridge.Position
	Lag      int64
}

// tracker returns nil for the console, because what an operator tries there says nothing about the apps.
func (s *session) tracker() *refusals.Tracker {
	if s.IsConsole {
		return nil
	}
	return s.srv.tracker
}

// Inquire looks at all sessions. If ctx ends, it stops and returns ctx's error. Any goroutine may
// call it.
func (srv *Server) Inquire(ctx context.Context, q Inquiry) (a InquiryAnswer, err error) {
	var subjects []subject.Subject
	for text := range q.Frames {
		if parsed, err := subject.Parse(text); err == nil {
			subjects = append(subjects, parsed)
		}
	}
	slices.SortFunc(subjects, func(a, b subject.Subject) int { return slices.Compare(a.Key, b.Key) })
	err = srv.eachSession(ctx, func(s *session) {
		if id := s.identity(); q.User != "" && q.User != s.Name() && (id == nil || id.Subject != q.User) {
			return
		}
		if s.IsConsole && q.User != s.Name() { // The live view may have the user's token while her app is offline.
			return
		}
		statuses := s.Statuses(q.Topics, q.Partition)
		covered := make([]int, len(statuses)) // indexes in subjects
		for i, st := range statuses {
			covered[i] = slices.IndexFunc(subjects, func(o subject.Subject) bool {
				return st.Reads && o.Topic == st.Subject.Topic && st.Subject.Matches(o.Key)
			})
		}
		isCovered := slices.ContainsFunc(covered, func(i int) bool { return i >= 0 })
		if q.User == "" && !isCovered && s.refused.Load().newest((*Refusal).MayCover, subjects) == nil {
			return
		}
		if a.All++; a.All > maxInquired {
			return
		}
		found := s.inquired(q.Topics, subjects)
		for _, covering := range []bool{true, false} {
			for i, st := range statuses {
				if covered[i] >= 0 != covering || len(found.Subscriptions) == maxInquired {
					continue
				}
				sub := InquiredSubscription{Subject: limits.Shorten(st.Subject.String(), maxSubjectListed), State: st.State, From: st.From, At: st.At, Lag: st.Lag}
				if covering {
					sub.Covers = subjects[covered[i]].String()
				}
				if f, frame := st.Filter, q.Frames[sub.Covers]; f != nil {
					sub.Filter, sub.Names, sub.Unfit = limits.Shorten(f.String(), maxSubjectListed), f.Names(), frame != nil && !f.Test(frame)
				}
				found.Subscriptions = append(found.Subscriptions, sub)
			}
		}
		a.Sessions = append(a.Sessions, found)
	})
	slices.SortFunc(a.Sessions, func(a, b InquiredSession) int { return cmp.Compare(a.ID, b.ID) })
	return a, err
}

// inquired describes a session without its subscriptions.
func (s *session) inquired(topics []string, subjects []subject.Subject) InquiredSession {
	info, id := s.info(0), s.identity()
	found := InquiredSession{ID: info.ID, User: info.User, Remote: info.Remote, Blocked: info.Blocked}
	found.MayRead = slices.ContainsFunc(subjects, func(o subject.Subject) bool { return s.srv.guard.MayRead(id, o) })
	for _, topic := range topics {
		rights, _ := s.srv.guard.TopicRights(id, topic)
		for _, right := range rights[:min(len(rights), maxInquired-len(found.Rights))] {
			found.Rights = append(found.Rights, limits.Shorten(right, maxSubjectListed))
		}
		if id != nil && found.Dropped == "" {
			found.Dropped, _ = id.Rights.Dropped(topic)
		}
	}
	if id != nil && s.srv.cfg.Tables != nil {
		found.Rules = ExplainRules(id.Member, s.srv.cfg.Tables, subjects)
	}
	refused := s.refused.Load()
	found.Refused, found.ForgotRefusals = refused.mostRelevant(subjects), refused != nil && refused.hasForgotten
	return found
}
