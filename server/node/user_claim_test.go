package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// All tokens have the same sub, so each part that went by it would take them for one user. The webhook's client uses
// the real network, so this test runs in real time.
func TestUserClaimIdentifiesTheUserEverywhere(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q auth.Question
		_ = json.NewDecoder(r.Body).Decode(&q)
		fmt.Fprintf(w, `{"allow":%t}`, q.Subject == "/chat/all" || strings.HasSuffix(q.Subject, "/"+q.User))
	}))
	defer service.Close()
	address, _ := url.Parse(service.URL)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	c := presenceCluster(t, k, 1, func(cfg *config.Config) {
		withTokens(cfg)
		cfg.Auth.UserClaim, cfg.Limits.UserConnections = "user_id", 2
		cfg.Webhook = &webhook.Config{URL: address, Timeout: waitTime}
	})
	tokenOf := func(user any) string {
		return tokentest.HS256(tokenSecret, tokentest.Claims{"sub": "shared-sub", "user_id": user, "exp": time.Now().Add(time.Hour).Unix()})
	}
	connect := func(user any) *talk {
		client := dial(t, c.addr(0))
		if f := client.ask(`"op":"auth","token":%q`, tokenOf(user)); f.Op != "authed" {
			t.Fatalf("%v got %+v", user, f)
		}
		return client
	}
	asNumber, asText, other := connect(42), connect("42"), connect(43)
	if _, status := dialAs(t, c.addr(0), tokenOf(42)); status != http.StatusTooManyRequests {
		t.Errorf("a connection beyond the user's quota got %d", status)
	}
	if _, sessions := c.nodes[0].ask("/sessions"); strings.Count(sessions, `"user": "42"`) != 2 || strings.Contains(sessions, "shared-sub") {
		t.Errorf("the sessions are %s", sessions)
	}
	asNumber.sub("/chat/42", "")
	other.refused("forbidden", `"op":"sub","subject":"/chat/42"`)
	for _, client := range []*talk{asNumber, asText, other} {
		client.pub("/chat/all", "same-id", `,"data":1`)
	}
	revoked, kept := asNumber.hold("/presence/42", "1"), other.hold("/presence/43", "2")
	c.awaitPresent(map[string]string{revoked: "1", kept: "2"})
	for _, topic := range []string{"chat", "presence"} {
		var users []string
		for _, r := range kafkatest.ReadCommitted(t, k.brokers, topic) {
			for _, h := range r.Headers {
				if h.Key == bridge.HeaderUser {
					users = append(users, string(h.Value))
				}
			}
		}
		slices.Sort(users)
		if topic == "presence" { // Reconciliation may write a key again.
			users = slices.Compact(users)
		}
		if !slices.Equal(users, []string{"42", "43"}) {
			t.Errorf("the records of %s are from %q", topic, users)
		}
	}
	c.nodes[0].mustRevoke(t, `{"subject":42}`)
	c.awaitPresent(map[string]string{kept: "2"})
}
