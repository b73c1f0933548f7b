package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

type countingAuth struct{ asked int }

func (a *countingAuth) Authenticate(context.Context, string) (*auth.Identity, error) {
	a.asked++
	return &auth.Identity{}, nil
}

// A node verifies no token before it knows what was revoked. Once it knows, it keeps verifying
// tokens, even if it loses the leader later.
func TestRevocationsBeforeTokens(t *testing.T) {
	var upToDate atomic.Bool
	next := &countingAuth{}
	a := &revocationGate{Authenticator: next, upToDate: upToDate.Load}
	var later *auth.UnavailableError
	if id, err := a.Authenticate(t.Context(), "t"); !errors.As(err, &later) || later.RetryAfter <= 0 || id != nil || next.asked != 0 {
		t.Errorf("before the revocations are known: %v, %v, %d tokens verified", id, err, next.asked)
	}
	if a.knows() {
		t.Error("knows is true before the revocations are known")
	}
	for _, known := range []bool{true, false} {
		upToDate.Store(known)
		if !a.knows() {
			t.Errorf("up to date is %v: knows is false", known)
		}
		if id, err := a.Authenticate(t.Context(), "t"); err != nil || id == nil {
			t.Errorf("up to date is %v: %v", known, err)
		}
	}
}

const tokenSecret = "0123456789abcdef0123456789abcdef"

// withTokens makes a node require tokens of mint.
func withTokens(cfg *config.Config) {
	cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(tokenSecret) }, Claim: "tidewire", MaxLifetime: 720 * time.Hour}
}

// mint returns a token, signed with HS256, that allows to read everything.
func mint(t *testing.T, subject, id string, issued time.Time) string {
	return tokentest.HS256(tokenSecret, tokentest.Claims{
		"sub": subject, "jti": id, "iat": issued.Unix(), "exp": issued.Add(time.Hour).Unix(),
		"tidewire": map[string]any{"sub": []string{"/*"}},
	})
}

// dialAs connects with a token. The status is 101, or that of the refusal, or 0 if there was no
// answer.
func dialAs(t *testing.T, addr, token string) (*wire, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	c, res, err := websocket.Dial(ctx, "ws://"+addr+"/ws", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {"Bearer " + token}}})
	if err != nil {
		if res == nil {
			return nil, 0
		}
		return nil, res.StatusCode
	}
	t.Cleanup(func() { _ = c.CloseNow() })
	return &wire{c: c}, http.StatusSwitchingProtocols
}

// login connects with a token, which must be accepted.
func login(t *testing.T, a *aNode, token string) *wire {
	t.Helper()
	w, status := dialAs(t, a.node.Addr(), token)
	if w == nil {
		t.Fatalf("%s refuses a valid token with status %d", a.cfg.NodeID, status)
	}
	return w
}

// wantRevoked waits until a session ends, and checks that it is told that its token was revoked.
func wantRevoked(t *testing.T, who string, w *wire) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	var ops []string
	for {
		f, err := w.next(ctx)
		if err != nil {
			if websocket.CloseStatus(err) != 4001 || len(ops) == 0 || ops[len(ops)-1] != "bye revoked" {
				t.Errorf("%s: %v after %q", who, err, ops)
			}
			return
		}
		ops = append(ops, f.Op+" "+f.Reason)
	}
}

// A revocation on one node ends the sessions of that token on all nodes. All nodes refuse the token
// from then on, also after a restart of all of them. Other sessions continue.
func TestRevokedSessionsEndOnAllNodes(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 3, k.topic(t, 1, nil), withTokens)
		issued := time.Now().Add(-time.Minute)
		alice, bob := mint(t, "alice", "a1", issued), mint(t, "bob", "b1", issued)
		bob2 := mint(t, "bob", "b2", issued)
		var alices, bobs, bobs2 []*wire
		for _, a := range c.nodes {
			alices, bobs, bobs2 = append(alices, login(t, a, alice)), append(bobs, login(t, a, bob)), append(bobs2, login(t, a, bob2))
		}
		refused := func(when, token string, nodes ...*aNode) {
			t.Helper()
			for _, a := range nodes {
				if _, status := dialAs(t, a.node.Addr(), token); status != http.StatusUnauthorized {
					t.Errorf("%s, %s answers a revoked token with %d", when, a.cfg.NodeID, status)
				}
			}
		}
		asked := time.Now()
		c.nodes[0].mustRevoke(t, `{"subject":"alice"}`)
		for i, w := range alices {
			wantRevoked(t, fmt.Sprintf("alice on node %d", i+1), w)
		}
		t.Logf("all nodes had ended the sessions %v after the revocation", time.Since(asked).Round(100*time.Microsecond))
		refused("after its session ended", alice, c.nodes...)
		c.nodes[2].mustRevoke(t, `{"token_id":"b1"}`)
		for i, w := range bobs {
			wantRevoked(t, fmt.Sprintf("bob's first on node %d", i+1), w)
		}
		refused("after its session ended", bob, c.nodes...)
		for i, w := range bobs2 {
			if f, err := w.ask(t.Context(), 1, map[string]any{"op": "ping"}); err != nil || f.Op != "pong" {
				t.Errorf("bob's other token on node %d: %v, %+v", i+1, err, f)
			}
		}
		// A token that was issued after the revocation is accepted.
		after := slices.MaxFunc(c.nodes[1].node.bridge.Revocations(), func(a, b bridge.Revocation) int { return int(a.At - b.At) }).At
		eventually(t, "the second after the revocation", func() bool { return time.Now().Unix()*1000 > after })
		login(t, c.nodes[1], mint(t, "alice", "a2", time.Now()))

		for i := range c.nodes {
			c.stop(i)
		}
		// A node without a majority has only the revocations on its disk. It cannot know whether
		// these are all, so it accepts no token yet.
		c.start(0)
		eventually(t, "the node to be without a majority", func() bool { code, _ := c.nodes[0].ask("/readyz"); return code == http.StatusServiceUnavailable })
		for name, token := range map[string]string{"revoked": alice, "good": bob2} {
			if _, status := dialAs(t, c.nodes[0].node.Addr(), token); status != http.StatusServiceUnavailable {
				t.Errorf("a node without a majority answers a %s token with %d", name, status)
			}
		}
		c.start(1)
		c.start(2)
		// No node accepts a revoked token, not even right after its start.
		for _, a := range c.nodes {
			status := 0
			eventually(t, "an answer of "+string(a.cfg.NodeID), func() bool {
				_, status = dialAs(t, a.node.Addr(), alice)
				return status != http.StatusServiceUnavailable && status != 0
			})
			if status != http.StatusUnauthorized {
				t.Errorf("after a restart of all %s answers a revoked token with %d", a.cfg.NodeID, status)
			}
		}
		c.waitReady()
		refused("after a restart of all", alice, c.nodes...)
		refused("after a restart of all", bob, c.nodes...)
		for _, a := range c.nodes {
			login(t, a, bob2)
		}
	})
}

// The setting has reached only the first two nodes. The third cannot tell whose token it has, and the answer must say so.
func TestRevocationByAnotherClaim(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 3, k.topic(t, 1, nil), func(cfg *config.Config) {
			withTokens(cfg)
			if cfg.NodeID != "n3" {
				cfg.Auth.UserClaim = "user_id"
			}
		})
		tokenOf := func(user any) string {
			return tokentest.HS256(tokenSecret, tokentest.Claims{"user_id": user, "exp": time.Now().Add(time.Hour).Unix()})
		}
		const id, rounded = "9007199254740993", "9007199254740992"
		asNumber, asText := login(t, c.nodes[1], tokenOf(json.Number(id))), login(t, c.nodes[1], tokenOf(id))
		other := login(t, c.nodes[1], tokenOf(json.Number(rounded)))
		const request = `{"subject":` + id + `}`
		c.nodes[0].mustRevoke(t, request)
		wantRevoked(t, "the id as a number", asNumber)
		wantRevoked(t, "the id as text", asText)
		if f, err := other.ask(t.Context(), 1, map[string]any{"op": "ping"}); err != nil || f.Op != "pong" {
			t.Errorf("the other user got %+v, %v", f, err)
		}
		if _, answer := c.nodes[0].revoke(request); strings.Contains(answer, "warning") {
			t.Errorf("all tokens have named a user, but: %s", answer)
		}

		login(t, c.nodes[2], tokenOf(id))
		if _, status := c.nodes[2].ask("/status?view=console"); !strings.Contains(status, "Some tokens name no user") {
			t.Errorf("the console does not warn: %s", status)
		}
		eventually(t, "the answer to warn of the other node", func() bool {
			_, answer := c.nodes[0].revoke(request)
			return strings.Contains(answer, "On n3, ") && strings.Contains(answer, "TIDEWIRE_AUTH_JWT_USER_CLAIM")
		})
		if _, answer := c.nodes[0].revoke(`{"token_id":"a"}`); strings.Contains(answer, "warning") {
			t.Errorf("a token's id needs no user, but: %s", answer)
		}
	})
}
