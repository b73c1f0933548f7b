package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/userid"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/wsedge/auth"
)

const requestSynopsis = `request [flags] SUBJECT VALUE

Publishes VALUE as pub does, waits for the backend's reply, and prints its value. The backend writes
the reply to a compacted topic, under the key <tidewire-user>/<tidewire-mid>, which are headers of the
request. So a request needs a token that names a user. A refusal by the backend is a reply too, with
the exit code 0.

After -timeout or Ctrl-C the backend may still carry the request out. Run it again with the -mid that
tidectl then names, to get its reply instead of making a second request.

  tidectl request /commands/7 '{"book":2}'
  tidectl request -replies /answers/anna /commands/7 "$(cat command.json)"`

func runRequest(ctx context.Context, args []string, e env) error {
	f := flags("request", requestSynopsis, e)
	var c clientFlags
	c.register(f, e)
	var m messageFlags
	m.register(f)
	replies := f.String("replies", "", "`subject` of this user's replies; default: /replies/ and the token's sub, or its claim that "+userClaimVariable+" names")
	timeout := f.Duration("timeout", 30*time.Second, "how long to wait for the reply")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) < 2:
		return fmt.Errorf(`%w: give a subject and a value, such as /commands/7 '{"book":2}'`, errUsage)
	case len(rest) > 2:
		return fmt.Errorf("%w: too many arguments: quote a value that has spaces", errUsage)
	case rest[1] == "-" && !m.asText:
		return fmt.Errorf(`%w: request does not read standard input: pass a file as "$(cat FILE)"`, errUsage)
	case m.forms() > 1:
		return fmt.Errorf("%w: --text, --json and --b64 exclude each other", errUsage)
	case *timeout <= 0:
		return fmt.Errorf("%w: -timeout must be above zero, such as 30s", errUsage)
	}
	m.warnOfValue(e.err, rest[1])
	value, err := m.value(rest[1])
	if err != nil {
		return fmt.Errorf("%w: %w", errUsage, err)
	}
	cfg, err := c.config(e)
	if err != nil {
		return err
	}
	cfg.Replies = or(*replies, repliesOf(cfg.Token, userClaim(e)))
	if cfg.Replies == "" {
		return fmt.Errorf("%w: replies go to a user: set TIDECTL_TOKEN to a token with a %s, or name their subject with -replies, or their claim in %s",
			errUsage, userClaim(e), userClaimVariable)
	}
	client, err := connect(cfg, e)
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(ctx, *timeout)
	defer cancel()
	mid := or(m.mid, rand.Text())
	reply, err := client.Request(ctx, rest[0], tidewire.Message{Value: value, Headers: m.headers, Mid: mid, ReplyWithin: *timeout})
	again := fmt.Sprintf("The request may still be carried out: to get its reply, run this again with -mid %q", mid)
	isUncertain := errors.Is(err, tidewire.ErrUncertain)
	switch {
	case err == nil:
		out := &printer{out: bufio.NewWriter(e.out), value: true, endless: true}
		return out.record(reply)
	case isUncertain && errors.Is(ctx.Err(), context.Canceled):
		return fmt.Errorf("interrupted. %s", again)
	case isUncertain && ctx.Err() != nil:
		return fmt.Errorf("no reply under %s within %s: is the backend running? %s", cfg.Replies, *timeout, again)
	case isUncertain:
		return fmt.Errorf("%w. %s", err, again)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("the request was not sent within %s: check -nodes, and tidectl status", *timeout)
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return explainRefusal(c.explain(err), cfg.Replies)
}

// repliesOf returns the usual subject of a user's replies; empty if the token does not name one. The node
// verifies the token.
func repliesOf(token, claim string) string {
	var claims jwt.MapClaims
	if _, _, err := jwt.NewParser(jwt.WithJSONNumber()).ParseUnverified(token, &claims); err != nil {
		return ""
	}
	user, _ := userid.Of(auth.Claim(claims, claim))
	if user == "" {
		return ""
	}
	return tidewire.Subject("replies", user)
}

// explainRefusal says what requests need, if the cluster has refused one for its settings.
func explainRefusal(err error, replies string) error {
	refused, ok := errors.AsType[*tidewire.Error](err)
	if !ok {
		return err
	}
	topic, _, _ := strings.Cut(strings.TrimPrefix(replies, "/"), "/")
	switch refused.Code {
	case tidewire.CodeNoState:
		return fmt.Errorf("%w\nThe request was not sent. Give the topic %s cleanup.policy=compact,delete, if it has only replies, "+
			"or name it in TIDEWIRE_STATE. %s", err, topic, health.CompactionDeletes)
	case tidewire.CodeForbidden:
		return fmt.Errorf("%w\nThe request was not written. The user must be allowed to publish it, and to subscribe to %s/*", err, replies)
	case tidewire.CodeBadSubject:
		return fmt.Errorf("%w\nThe request was not written. TIDEWIRE_KAFKA_PUBLISH_TOPICS must have its topic, and TIDEWIRE_KAFKA_TOPICS %s; -replies names another", err, topic)
	}
	return err
}
