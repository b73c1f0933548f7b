package node

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
)

// revoke sends a revocation to a node's admin port. code is 0 if there is no answer.
func (a *aNode) revoke(body string, header ...string) (code int, answer string) {
	req, err := http.NewRequest(http.MethodPost, "http://"+a.node.AdminAddr()+"/admin/revoke", strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	req.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
		if header[i] == "Host" {
			req.Host = header[i+1]
		}
	}
	client := http.Client{Timeout: waitTime}
	res, err := client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = res.Body.Close() }()
	b, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(b)
}

// mustRevoke repeats a revocation until the node confirms it: a busy machine may cause an answer of
// 503.
func (a *aNode) mustRevoke(t *testing.T, body string) {
	t.Helper()
	eventually(t, "the revocation of "+body, func() bool {
		code, answer := a.revoke(body)
		if code != http.StatusOK && code != http.StatusServiceUnavailable {
			t.Fatalf("%s: %d: %s", body, code, answer)
		}
		return code == http.StatusOK
	})
}

// revocations returns what is revoked according to a node, without the times.
func (a *aNode) revocations(t *testing.T) (names []string) {
	t.Helper()
	code, body := a.ask("/admin/revocations")
	var l admin.RevocationList
	if err := json.Unmarshal([]byte(body), &l); err != nil || code != http.StatusOK || l.Node != a.cfg.NodeID || l.Revocations == nil {
		t.Fatalf("/admin/revocations: %d, %v: %s", code, err, body)
	}
	for _, r := range l.Revocations {
		names = append(names, r.Subject+"|"+r.TokenID)
	}
	return names
}

func TestRevokeRequests(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	c := startCluster(t, k, 1, k.topic(t, 1, nil), withTokens)
	a := c.nodes[0]
	own := "http://" + a.node.AdminAddr()
	for name, r := range map[string]struct {
		body   string
		header []string
		code   int
		says   string
	}{
		"nothing":                 {``, nil, 400, `{"subject":"alice"}`},
		"no object":               {`["alice"]`, nil, 400, "want a JSON object"},
		"nobody":                  {`{}`, nil, 400, "want either"},
		"both":                    {`{"subject":"a","token_id":"b"}`, nil, 400, "want either"},
		"a fraction":              {`{"subject":42.0}`, nil, 400, "a string or an integer"},
		"a misspelt member":       {`{"subject":"a","expire":1}`, nil, 400, `unknown object member name "expire"`},
		"a member in other words": {`{"token-id":"a"}`, nil, 400, `unknown object member name "token-id"`},
		"a repeated member":       {`{"subject":"a","subject":"b"}`, nil, 400, "duplicate"},
		"two objects":             {`{"subject":"a"}{"subject":"b"}`, nil, 400, "after top-level value"},
		"a subject that is long":  {`{"subject":"` + strings.Repeat("x", 257) + `"}`, nil, 400, "257 bytes"},
		"a reason that is long":   {`{"subject":"a","reason":"` + strings.Repeat("x", 129) + `"}`, nil, 400, "129 bytes"},
		"expired already":         {`{"subject":"a","expires":1700000000000}`, nil, 400, "expires=1700000000000 is in the past"},
		"a body that is long":     {`{"subject":"a"` + strings.Repeat(" ", admin.MaxRevokeBody) + `}`, nil, 413, "8192 bytes"},
		"a form":                  {`{"subject":"a"}`, []string{"Content-Type", "text/plain"}, 415, "application/json"},
		"another site's page":     {`{"subject":"a"}`, []string{"Origin", "https://evil.example"}, 403, "use the console"},
		"a sandboxed page":        {`{"subject":"a"}`, []string{"Origin", "null"}, 403, "use the console"},
		"another site's name":     {`{"subject":"a"}`, []string{"Host", "evil.example"}, 403, "unknown host name"},
		"the console":             {`{"subject":"from the console"}`, []string{"Origin", own}, 200, `"committed": true`},
		"by subject":              {`{"subject":"al\nice","reason":"left"}`, nil, 200, `"subject": "al\nice"`},
		"a long integer":          {`{"Subject":9007199254740993}`, nil, 200, `"subject": "9007199254740993"`},
		"by id, for a while":      {fmt.Sprintf(`{"token_id":"t1","expires":%d}`, time.Now().Add(time.Hour).UnixMilli()), nil, 200, `"token_id": "t1"`},
		"with a charset, as some": {`{"token_id":"t2"}`, []string{"Content-Type", "application/json; charset=utf-8"}, 200, `"committed": true`},
	} {
		var code int
		var body string
		eventually(t, name, func() bool { code, body = a.revoke(r.body, r.header...); return code != http.StatusServiceUnavailable })
		if code != r.code || !strings.Contains(body, r.says) {
			t.Errorf("%s: %d %q, want %d and %q", name, code, body, r.code, r.says)
		}
	}
	open := startCluster(t, k, 1, k.topic(t, 1, nil), nil)
	if code, body := open.nodes[0].revoke(`{"subject":"a"}`); code != http.StatusConflict || !strings.Contains(body, "TIDEWIRE_AUTH=none") {
		t.Errorf("a node without authentication: %d %s", code, body)
	}
	if code, _ := a.ask("/admin/revoke"); code != http.StatusMethodNotAllowed {
		t.Errorf("GET /admin/revoke: %d", code)
	}
	if got, want := a.revocations(t), []string{"9007199254740993|", "al\nice|", "from the console|", "|t1", "|t2"}; !slices.Equal(got, want) {
		t.Errorf("revocations %q, want %q", got, want)
	}
	if _, body := a.ask("/metrics"); !strings.Contains(body, "\ntidewire_revocations 5\n") {
		t.Error("tidewire_revocations is not 5")
	}
}

// A revocation reaches all nodes, whichever node is asked: also nodes that were down, and after a
// restart of all nodes. When it expires, all nodes remove it.
func TestRevocationsAreOnAllNodes(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 3, k.topic(t, 1, nil), withTokens)
		want := func(when string, nodes []*aNode, names ...string) {
			t.Helper()
			for _, a := range nodes {
				eventually(t, when+", on "+string(a.cfg.NodeID), func() bool { return slices.Equal(a.revocations(t), names) })
			}
		}
		for i, a := range c.nodes { // at least two of them have to forward it
			a.mustRevoke(t, fmt.Sprintf(`{"subject":"user%d"}`, i))
		}
		want("asked of each node", c.nodes, "user0|", "user1|", "user2|")

		c.stop(2)
		c.nodes[0].mustRevoke(t, `{"subject":"user3"}`)
		want("with one node down", c.nodes[:2], "user0|", "user1|", "user2|", "user3|")
		var expires time.Time
		eventually(t, "a revocation that expires", func() bool { // retried, because it may expire on the way if the machine is busy
			expires = time.Now().Add(12 * time.Second)
			code, _ := c.nodes[0].revoke(fmt.Sprintf(`{"token_id":"t1","expires":%d}`, expires.UnixMilli()))
			return code == http.StatusOK
		})
		for _, a := range c.nodes[:2] {
			eventually(t, "what expires on "+string(a.cfg.NodeID), func() bool { return slices.Contains(a.revocations(t), "|t1") || !time.Now().Before(expires) })
		}
		c.start(2)
		c.waitReady()
		// A node that is ready has caught up, so this does not wait.
		if got := c.nodes[2].revocations(t); !slices.Contains(got, "user3|") || !slices.Contains(got, "|t1") && time.Now().Before(expires) {
			t.Errorf("a node that is ready has %q", got)
		}

		c.stop(1)
		c.stop(2)
		code, body := c.nodes[0].revoke(`{"subject":"nobody hears it"}`)
		if code != http.StatusServiceUnavailable || !strings.Contains(body, "majority") {
			t.Errorf("without a majority: %d: %s", code, body)
		}
		c.stop(0)
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		late := `user0| user1| user2| user3|`
		for _, a := range c.nodes {
			eventually(t, "after a restart of all, on "+string(a.cfg.NodeID), func() bool {
				// The cluster may have committed the revocation that was sent without a majority,
				// as the answer to it said.
				got := slices.DeleteFunc(a.revocations(t), func(s string) bool { return s == "nobody hears it|" || s == "|t1" })
				return strings.Join(got, " ") == late
			})
		}
		for _, a := range c.nodes {
			eventually(t, "what has expired to be gone from "+string(a.cfg.NodeID), func() bool { return !slices.Contains(a.revocations(t), "|t1") })
		}
		if time.Now().Before(expires) {
			t.Error("a revocation was removed before it expired")
		}
		for _, a := range c.nodes {
			if n := a.node.bridge; !n.Revoked(bridge.Token{Subject: "user0"}) || n.Revoked(bridge.Token{Subject: "user4"}) {
				t.Errorf("%s: user0 is not revoked, or user4 is", a.cfg.NodeID)
			}
		}
	})
}
