package wsedge_test

import (
	"cmp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/presence"
)

// An outcome is what has become of a subscription, an event stream, a hold or a waiting publish.
type outcome string

const (
	kept       outcome = "kept"
	denied     outcome = "denied"
	paused     outcome = "paused, with the advice to retry"
	tokenEnded outcome = "ended with the token"
	otherUser  outcome = "not passed to the other user"
)

// An accessEdge has tokens, rules and a webhook. Anna's first token expires after firstTokenLife.
type accessEdge struct {
	*teamEdge
	webhook  *edgetest.Decider
	presence *presence.Service
	revoked  atomic.Bool
	client   *edgetest.Client // It is nil for an event stream.
}

const (
	firstTokenLife = 20 * time.Second
	shortTTL       = 5 * time.Second
)

func newAccessEdge(t *testing.T, ttl time.Duration) *accessEdge {
	var all []*auth.Rule
	for _, topic := range []string{"orders", "presence"} {
		rule, err := auth.ParseRule("/" + topic + "/{team}/* if /members/${sub}/{team}")
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, rule)
	}
	rules := auth.NewRules(all, all)
	identity := func(id, user string, life time.Duration) *auth.Identity {
		claims := map[string]any{"sub": user}
		return &auth.Identity{Subject: user, TokenID: id, Claims: []byte(`{"jti":"` + id + `"}`), Expires: time.Now().Add(life), Member: rules.Member(claims)}
	}
	tokens := &edgetest.Auth{Tokens: map[string]*auth.Identity{
		"anna":    identity("anna", "anna", firstTokenLife),
		"renewed": identity("renewed", "anna", time.Hour),
		"ben":     identity("ben", "ben", time.Hour),
		"nothing": {Subject: "anna"},
	}}
	e := &accessEdge{webhook: &edgetest.Decider{}, presence: newPresence(t)}
	e.allowFor(ttl)
	e.teamEdge = newTeamEdge(t, func(c *wsedge.Config) {
		c.Auth, c.Decider, c.Presence = tokens, e.webhook, e.presence
		c.Revoked = func(*auth.Identity) bool { return e.revoked.Load() }
	})
	e.members["ben/1"] = true
	return e
}

func (e *accessEdge) allowFor(ttl time.Duration) {
	e.webhook.Says(func(auth.Question) (auth.Decision, error) { return auth.Decision{Allow: true, For: ttl}, nil })
}

func (e *accessEdge) showToken(token string) {
	e.client.Send(`{"op":"auth","token":%q}`, token)
	time.Sleep(time.Millisecond)
}

// outcomeOf reads messages until one shows an outcome.
func outcomeOf(next func() edgetest.Message) outcome {
	for {
		m := next()
		switch why := m.Reason + m.Code; {
		case m.Op == "msg", m.Op == "pong", m.Op == "acked" && m.ID == 2:
			return kept
		case why == "":
		case why == "expired", why == "revoked":
			return tokenEnded
		case why == "other_user":
			return otherUser
		case why == "forbidden" && m.RetryMS == 0:
			return denied
		case (why == "forbidden" || why == "unavailable") && m.RetryMS > 0:
			return paused
		default:
			return outcome(m.Raw)
		}
	}
}

// accessKinds start an access as anna, and return a function that finds out what has become of it.
var accessKinds = map[string]func(e *accessEdge) func() outcome{
	"subscription": func(e *accessEdge) func() outcome {
		e.client = e.DialAs("anna")
		e.client.Send(`{"op":"sub","subject":"/orders/1/*"}`)
		return func() outcome {
			e.Node.Put("orders", 0, []byte("1/b"), edgetest.Value(2))
			return outcomeOf(e.client.Next)
		}
	},
	"stream": func(e *accessEdge) func() outcome {
		stream := e.SourceRaw(teamStream, 0)
		return func() outcome {
			e.Node.Put("orders", 0, []byte("1/b"), edgetest.Value(2))
			return outcomeOf(func() edgetest.Message { return stream.Next().Message })
		}
	},
	"hold": func(e *accessEdge) func() outcome {
		e.client = e.DialAs("anna")
		if m := hold(e.client, "/presence/1/anna"); m.Op != "held" {
			e.T.Fatal(m.Raw)
		}
		return func() outcome {
			isHeld := e.presence.Stats().Held == 1
			if isHeld {
				e.client.Send(`{"op":"ping"}`)
			}
			got := outcomeOf(e.client.Next)
			if isHeld != (got == kept) {
				e.T.Errorf("the client is told %q, but the key is held: %t", got, isHeld)
			}
			return got
		}
	},
	"publish": func(e *accessEdge) func() outcome {
		release := make(chan struct{})
		var written atomic.Int32
		e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
			written.Add(1)
			<-release
			return bridge.PublishResult{}, nil
		}
		e.client = e.DialAs("anna")
		for id := 1; id <= 2; id++ { // The second waits for the first.
			e.client.Send(`{"op":"pub","id":%d,"subject":"/orders/1/b","data":1}`, id)
		}
		return func() outcome {
			close(release)
			time.Sleep(time.Second)
			got := outcomeOf(e.client.Next)
			if isWritten := written.Load() == 2; isWritten != (got == kept) {
				e.T.Errorf("the client is told %q, but the publish is written: %t", got, isWritten)
			}
			return got
		}
	},
}

// Holds had their own code for these events, and outlasted the old token while the webhook was down.
func TestEveryEventAgainstEveryAccess(t *testing.T) {
	untilFirstTokenExpired := func() { time.Sleep(firstTokenLife + time.Second) }
	events := []struct {
		name     string
		ttl      time.Duration // This is the webhook's; 0 stands for an hour.
		newToken bool          // An event stream cannot show one.
		happen   func(e *accessEdge)
		want     outcome
		except   map[string]outcome
	}{
		{name: "another user's row is removed", want: kept, happen: func(e *accessEdge) { e.Server.KeyLost("members", []byte("ben/1")) }},
		{name: "any row may be removed", want: kept, happen: func(e *accessEdge) { e.setDown(false) }},
		{name: "the row is removed", want: denied, happen: func(e *accessEdge) { e.remove() }},
		{name: "the table is stale", want: paused, happen: func(e *accessEdge) { e.setDown(true) }},
		{name: "the token expires", want: tokenEnded, happen: func(*accessEdge) { untilFirstTokenExpired() }},
		{name: "the token is revoked", want: tokenEnded, happen: func(e *accessEdge) {
			e.revoked.Store(true)
			e.Server.EndSessions(func(*auth.Identity) bool { return true })
		}},
		{name: "the webhook renews", ttl: shortTTL, want: kept, happen: func(*accessEdge) { time.Sleep(3 * shortTTL) }},
		{name: "the webhook refuses to renew", ttl: shortTTL, want: denied, happen: func(e *accessEdge) {
			e.webhook.Says(yesTo(time.Hour))
			time.Sleep(shortTTL)
		}},
		{name: "the webhook is down", ttl: shortTTL, want: paused, happen: func(e *accessEdge) {
			e.webhook.Says(edgetest.Unanswered)
			time.Sleep(shortTTL)
		}},
		{name: "the token is renewed", newToken: true, want: kept, happen: func(e *accessEdge) {
			e.showToken("renewed")
			untilFirstTokenExpired()
		}},
		{name: "the row is removed after a renewal", newToken: true, want: denied, happen: func(e *accessEdge) {
			e.showToken("renewed")
			e.remove()
		}},
		{name: "the new token lacks the permission", newToken: true, want: denied, happen: func(e *accessEdge) { e.showToken("nothing") }},
		{name: "the webhook refuses the new token", newToken: true, want: denied, happen: func(e *accessEdge) {
			e.webhook.Says(func(q auth.Question) (auth.Decision, error) {
				return auth.Decision{Allow: !strings.Contains(string(q.Claims), "renewed"), For: time.Hour}, nil
			})
			e.showToken("renewed")
		}},
		{name: "the webhook is down from a renewal on", newToken: true, want: paused, happen: func(e *accessEdge) {
			e.webhook.Says(edgetest.Unanswered)
			e.showToken("renewed")
			untilFirstTokenExpired()
		}},
		{name: "the webhook is briefly down at a renewal", newToken: true, want: kept, happen: func(e *accessEdge) {
			e.webhook.Says(edgetest.Unanswered)
			e.showToken("renewed")
			time.Sleep(firstTokenLife / 2)
			e.allowFor(time.Hour)
			untilFirstTokenExpired()
		}},
		{name: "another member logs in", newToken: true, want: kept, except: map[string]outcome{"hold": otherUser},
			happen: func(e *accessEdge) { e.showToken("ben") }},
		{name: "another member logs in, and the first is removed", newToken: true, want: kept, except: map[string]outcome{"hold": otherUser, "publish": denied},
			happen: func(e *accessEdge) {
				e.showToken("ben")
				e.remove()
			}},
		{name: "another member logs in, and the webhook refuses him", newToken: true, want: denied, except: map[string]outcome{"hold": otherUser},
			happen: func(e *accessEdge) {
				e.webhook.Says(func(q auth.Question) (auth.Decision, error) {
					return auth.Decision{Allow: q.User == "anna", For: time.Hour}, nil
				})
				e.showToken("ben")
			}},
	}
	for _, event := range events {
		for kind, start := range accessKinds {
			if event.newToken && kind == "stream" {
				continue
			}
			t.Run(event.name+"/"+kind, func(t *testing.T) {
				simnet.Bubble(t, func(t *testing.T) {
					e := newAccessEdge(t, cmp.Or(event.ttl, time.Hour))
					observe := start(e)
					time.Sleep(time.Millisecond)
					event.happen(e)
					time.Sleep(time.Second)
					if got, want := observe(), cmp.Or(event.except[kind], event.want); got != want {
						t.Errorf("it is %s, want %s", got, want)
					}
				})
			})
		}
	}
}

// Holds had a bucket of their own, so a session could write twice its limit.
func TestHoldsAndPublishesShareTheSessionsRate(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const perSecond = 10
		service := newPresence(t)
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Presence, c.Limits.SessionPublishes = service, perSecond })
		c := e.Dial()
		holds := 0
		for hold(c, "/presence/a").Op == "held" {
			holds++
			if holds > 100*perSecond {
				t.Fatal("holds have no limit")
			}
		}
		c.Send(`{"op":"pub","subject":"/one/a","data":1}`)
		if m := c.Next(); m.Code != "rate_limited" {
			t.Errorf("after %d holds a publish gets %s", holds, m.Raw)
		}
	})
}
