package sdktest

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/wsedge"
)

const (
	tokenSecret = "0123456789abcdef0123456789abcdef"
	tokenLife   = 12 * time.Second
	tokenLeeway = 5 * time.Second // the node's default
)

// mint returns a token for a topic that expires after tokenLife.
func mint(user, topic string) string {
	now := time.Now()
	return tokentest.HS256(tokenSecret, tokentest.Claims{
		"sub": user, "iat": now.Unix(), "exp": now.Add(tokenLife).Unix(), "tidewire": map[string]any{"sub": []string{"/" + topic + "/*"}},
	})
}

// A session outlives its first token, because each SDK renews its token in time. When a user's
// tokens are revoked, the session ends at once, and the SDK comes back with its next valid token.
// It misses no record.
func TestTokens(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 1, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic, "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+tokenSecret)

	// Instead of a service that issues tokens, each SDK has a file that always holds a new one.
	dir := t.TempDir()
	give := func() {
		for _, s := range usable {
			file := filepath.Join(dir, s.String())
			if err := os.WriteFile(file+".new", []byte(mint(s.String(), topic)), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Rename(file+".new", file); err != nil {
				t.Fatal(err)
			}
		}
	}
	given := time.Time{}
	wait := func(what string, ok func() bool) {
		t.Helper()
		eventually(t, what, func() bool {
			if time.Since(given) > time.Second {
				given = time.Now()
				give()
			}
			return ok()
		})
	}
	give()
	rule := aKey(topic, "key-1")
	var programs []*program
	for i, s := range usable {
		programs = append(programs, start(t, s, []string{"SDK_TOKEN=" + filepath.Join(dir, s.String())}, openGate(t, nodetest.Addresses(nodes), i).url(), rule.channel))
	}
	for _, p := range programs {
		wait(p.name+" to subscribe", func() bool { return p.count(is("subscribed")) > 0 })
	}
	stop := produce(t, kafka, topic, 20*time.Millisecond)

	// session returns the session of an SDK, whichever node has it.
	session := func(p *program) (found wsedge.SessionInfo) {
		for _, n := range nodes {
			for _, s := range n.Sessions() {
				if s.User == p.name {
					found = s
				}
			}
		}
		return found
	}
	for _, p := range programs {
		wait(p.name+" to outlive a token", func() bool {
			s := session(p)
			return s.ID != "" && time.Since(time.UnixMilli(s.Since)) > tokenLife+tokenLeeway+time.Second
		})
	}
	revoked := map[*program]string{}
	for _, p := range programs {
		revoked[p] = session(p).ID
		revoke(t, nodes[0], p.name)
	}
	for _, p := range programs {
		wait(p.name+" to come back with another token", func() bool {
			s := session(p)
			return s.ID != "" && s.ID != revoked[p]
		})
		if n := p.count(is("disconnected")); n > 0 {
			t.Errorf("%s gave up", p.name)
		}
	}
	stop()
	records := kafkatest.ReadCommitted(t, kafka.Brokers(), topic)
	for _, p := range programs {
		var err error
		wait(p.name+" to have everything", func() bool {
			var missing int
			missing, err = rule.judge(p.said(0), records)
			return missing == 0 || err != nil
		})
		if err != nil {
			t.Errorf("%s: %v", p.name, err)
		}
	}
}

// revoke revokes all tokens of a user that were issued until now. A node may answer 503 if the
// machine stands still for long; then revoke tries again.
func revoke(t *testing.T, n *nodetest.Node, user string) {
	t.Helper()
	eventually(t, "the revocation of "+user, func() bool {
		res, err := http.Post("http://"+n.Admin+"/admin/revoke", "application/json", bytes.NewReader(fmt.Appendf(nil, `{"subject":%q}`, user)))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = res.Body.Close() }()
		if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("revoke: %s", res.Status)
		}
		return res.StatusCode == http.StatusOK
	})
}
