package auth

import (
	"context"
	"encoding/json"
	"time"
)

// A Decider is an external service that decides whether a session may use a subject. It is asked
// after the client's rights were checked. If the token has no claim about rights, it decides alone.
type Decider interface {
	// Decide answers within its own time limit, or when ctx ends. An error means that there is no
	// answer now, which counts as a refusal. After a timeout it wraps a net.Error that says so, such as
	// context.DeadlineExceeded. Any goroutine may call it.
	Decide(ctx context.Context, q Question) (Decision, error)
}

// Question is a question for a Decider.
type Question struct {
	// User is the user in the token. Empty: there is no token, or it names no user.
	User    string          `json:"user"`
	Session string          `json:"session"` // as in welcome; empty for a request without a session
	Action  string          `json:"action"`  // ActionSub or ActionPub
	Subject string          `json:"subject"` // a subject or, to subscribe, also a pattern
	Claims  json.RawMessage `json:"claims,omitempty"`
	// Fresh asks for a new answer instead of a cached one, because the previous permission ends
	// soon.
	Fresh bool `json:"-"`
	// Tentative means that a denial must not be cached, because a write of the session may be about to change it.
	Tentative bool `json:"-"`
	// Early means that the question's op still waits behind other ops of its session.
	Early bool `json:"-"`
}

// Values of Question.Action.
const (
	ActionSub = "sub"
	ActionPub = "pub"
)

// Decision is an answer. It holds for the time For. Then the Decider must be asked again.
type Decision struct {
	Allow bool
	For   time.Duration
	// Late means that the question would have timed out, had it not waited behind early ones.
	Late bool
	// Timely means that the service was asked, and has answered so soon that it has time for one more open question.
	Timely bool
}
