package rights

import (
	"fmt"
	"net/http"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file authorizes subjects: first by the anonymous permissions, then by the token's, and then by the rules.
// No error names a key of a permission table, because the client may not be allowed to read that key.

// CheckRead returns why a client may not read all records of a subject, or nil. id may be nil. If
// IsRefusal is false for the error, the node cannot decide now.
func (g *Guard) CheckRead(id *auth.Identity, subject protocol.Subject) *protocol.Error {
	_, oe := g.Check(id, auth.ActionSub, subject)
	return oe
}

// CheckWrite is CheckRead for a publish.
func (g *Guard) CheckWrite(id *auth.Identity, subject protocol.Subject) *protocol.Error {
	_, oe := g.Check(id, auth.ActionPub, subject)
	return oe
}

// Check is CheckRead for auth.ActionSub, and CheckWrite for auth.ActionPub. If it is a rule that allows
// the action, Check also returns the keys on which that depends.
func (g *Guard) Check(id *auth.Identity, action string, subject protocol.Subject) (auth.Dependencies, *protocol.Error) {
	verdict, dependencies := g.evaluate(id, action, subject)
	switch {
	case verdict == auth.Allowed:
		return dependencies, nil
	case verdict == auth.OverLimit:
		// This is a denial, so that apps delete what they have stored: a retry would give the same answer.
		message := fmt.Sprintf("the permission is denied because a rule would have to go through more than %d keys to decide it; the node's log names the rule", auth.MaxVisits)
		return dependencies, &protocol.Error{Code: protocol.CodeForbidden, Message: message}
	case verdict == auth.Indeterminate && action == auth.ActionPub:
		// The code is not `unavailable`, which would mean that the publish may have been written.
		return dependencies, indeterminateError(protocol.CodeForbidden)
	case verdict == auth.Indeterminate:
		return dependencies, indeterminateError(protocol.CodeUnavailable)
	case action == auth.ActionPub:
		return dependencies, ForbiddenIn(id, ToWrite, subject.Topic)
	}
	return dependencies, ForbiddenIn(id, ToSubscribe, subject.Topic)
}

// MayRead reports whether CheckRead would return nil.
func (g *Guard) MayRead(id *auth.Identity, subject protocol.Subject) bool {
	verdict, _ := g.evaluate(id, auth.ActionSub, subject)
	return verdict == auth.Allowed
}

// MayReadTopic reports whether a client is known to be allowed every record of a topic. With a Decider that is never
// known, because it is asked only about what clients request.
func (g *Guard) MayReadTopic(id *auth.Identity, topic string) bool {
	whole := protocol.Subject{Kind: protocol.TopicPattern, Topic: topic}
	return g.Decider == nil && (g.Auth == nil || g.Anonymous.MaySubscribe(whole) || id != nil && id.Rights.MaySubscribe(whole))
}

// IsRefusal reports whether an error of CheckRead or CheckWrite says that the client has no permission.
// Apps delete what they have stored then.
func IsRefusal(oe *protocol.Error) bool {
	return oe != nil && oe.Retry == 0
}

func (g *Guard) evaluate(id *auth.Identity, action string, subject protocol.Subject) (auth.Verdict, auth.Dependencies) {
	allows := auth.Rights.MaySubscribe
	if action == auth.ActionPub {
		allows = auth.Rights.MayPublish
	}
	switch {
	case g.Auth == nil, allows(g.Anonymous, subject), id != nil && (allows(id.Rights, subject) || g.leavesToDecider(id)):
		return auth.Allowed, auth.Dependencies{}
	case id == nil, g.Tables == nil:
		return auth.Denied, auth.Dependencies{}
	}
	return id.Member.Evaluate(g.Tables, action, subject)
}

// RuleTargets returns what rules may add to TopicRights: see auth.Member.Targets. id may be nil.
func (g *Guard) RuleTargets(id *auth.Identity, topic string) (sub, pub []string, oe *protocol.Error) {
	if id == nil || g.Tables == nil {
		return nil, nil, nil
	}
	sub, ofSub := id.Member.Targets(g.Tables, auth.ActionSub, topic)
	pub, ofPub := id.Member.Targets(g.Tables, auth.ActionPub, topic)
	if ofSub == auth.Indeterminate || ofPub == auth.Indeterminate {
		return nil, nil, indeterminateError(protocol.CodeUnavailable)
	}
	return sub, pub, nil
}

func indeterminateError(code string) *protocol.Error {
	return &protocol.Error{
		Code:    code,
		Message: "the node cannot tell now whether the token has this permission, because a table that decides it is not known; try again",
		Retry:   RetryPause,
		Reason:  protocol.CodeUnavailable,
		Status:  http.StatusServiceUnavailable,
	}
}
