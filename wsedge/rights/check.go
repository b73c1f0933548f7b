package rights

import (
	"fmt"
	"net/http"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file decides about subjects: by what everybody may do, then by the token, then by the rules that
// look at tables. No error names a key of a table, which the client may not be allowed to read.

// CheckRead returns why a client may not read all records of a subject, or nil. id may be nil. If
// IsRefusal is false for the error, the node cannot decide now.
func (g *Guard) CheckRead(id *auth.Identity, subject protocol.Subject) *protocol.Error {
	verdict := g.judgeRead(id, subject)
	if verdict == auth.InDoubt {
		return inDoubt(protocol.CodeUnavailable)
	}
	return errorOf(verdict, id, ToSubscribe, subject.Topic)
}

// CheckWrite is CheckRead for a publish.
func (g *Guard) CheckWrite(id *auth.Identity, subject protocol.Subject) *protocol.Error {
	verdict := g.judgeWrite(id, subject)
	if verdict == auth.InDoubt {
		// The code is not `unavailable`, which would mean that the publish may have been written.
		return inDoubt(protocol.CodeForbidden)
	}
	return errorOf(verdict, id, ToWrite, subject.Topic)
}

// MayRead reports whether CheckRead would return nil.
func (g *Guard) MayRead(id *auth.Identity, subject protocol.Subject) bool {
	return g.judgeRead(id, subject) == auth.Allowed
}

// MayWrite reports whether CheckWrite would return nil.
func (g *Guard) MayWrite(id *auth.Identity, subject protocol.Subject) bool {
	return g.judgeWrite(id, subject) == auth.Allowed
}

// IsRefusal reports whether an error of CheckRead or CheckWrite says that the client has no permission.
// Apps delete what they have stored then.
func IsRefusal(oe *protocol.Error) bool {
	return oe != nil && oe.Retry == 0 && oe.Code != protocol.CodeLimit
}

func (g *Guard) judgeRead(id *auth.Identity, subject protocol.Subject) auth.Verdict {
	switch {
	case g.Auth == nil, g.Anonymous.MaySubscribe(subject):
		return auth.Allowed
	case id == nil:
		return auth.Refused
	case id.Rights.MaySubscribe(subject), g.leavesToDecider(id):
		return auth.Allowed
	case g.Tables == nil:
		return auth.Refused
	}
	return id.Member.Judge(g.Tables, auth.ActionSub, subject)
}

func (g *Guard) judgeWrite(id *auth.Identity, subject protocol.Subject) auth.Verdict {
	switch {
	case g.Auth == nil, g.Anonymous.MayPublish(subject):
		return auth.Allowed
	case id == nil:
		return auth.Refused
	case id.Rights.MayPublish(subject), g.leavesToDecider(id):
		return auth.Allowed
	case g.Tables == nil:
		return auth.Refused
	}
	return id.Member.Judge(g.Tables, auth.ActionPub, subject)
}

// RuleTargets returns what rules may add to TopicRights: see auth.Member.Targets. id may be nil.
func (g *Guard) RuleTargets(id *auth.Identity, topic string) (sub, pub []string, oe *protocol.Error) {
	if id == nil || g.Tables == nil {
		return nil, nil, nil
	}
	sub, ofSub := id.Member.Targets(g.Tables, auth.ActionSub, topic)
	pub, ofPub := id.Member.Targets(g.Tables, auth.ActionPub, topic)
	if ofSub == auth.InDoubt || ofPub == auth.InDoubt {
		return nil, nil, inDoubt(protocol.CodeUnavailable)
	}
	return sub, pub, nil
}

func inDoubt(code string) *protocol.Error {
	return &protocol.Error{
		Code:    code,
		Message: "the node cannot tell now whether the token has this permission, because a table that decides it is not known; try again",
		Retry:   RetryPause,
		Reason:  protocol.CodeUnavailable,
		Status:  http.StatusServiceUnavailable,
	}
}

// errorOf returns the error for a verdict that is not in doubt.
func errorOf(verdict auth.Verdict, id *auth.Identity, what, topic string) *protocol.Error {
	switch verdict {
	case auth.Allowed:
		return nil
	case auth.TooWide:
		return &protocol.Error{
			Code:    protocol.CodeLimit,
			Message: fmt.Sprintf("a rule would have to look at more than %d keys to decide this: its first condition must be the one that has the fewest", auth.MaxVisits),
		}
	}
	return ForbiddenIn(id, what, topic)
}
