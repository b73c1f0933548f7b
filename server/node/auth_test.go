package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// Each of two users can read and write only what its token allows, on any node. If both use the
// same message id, these are two messages.
func TestTokensOnACluster(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 2, nil)
		open := openForPublishing(t, topic)
		c := startCluster(t, k, 2, topic, func(cfg *config.Config) {
			open(cfg)
			cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(longSecret) }, Claim: "tidewire", MaxLifetime: time.Hour}
		})
		token := func(user string) string {
			return tokentest.HS256(longSecret, tokentest.Claims{
				"sub": user, "exp": time.Now().Add(time.Minute).Unix(),
				"tidewire": map[string]any{"sub": []string{"/" + topic + "/${sub}/*"}, "pub": []string{"/" + topic + "/${sub}/*", "/" + topic + "/room"}},
			})
		}
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		ask := func(w *wire, op map[string]any) *frame {
			t.Helper()
			if err := w.send(ctx, op); err != nil {
				t.Fatal(err)
			}
			for {
				f, err := w.next(ctx)
				if err != nil {
					t.Fatal(err)
				}
				if f.ID == 1 {
					return f
				}
			}
		}
		connect := func(node int, user string) *wire {
			t.Helper()
			w, err := dialWire(ctx, c.addr(node))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(w.close)
			if f := ask(w, map[string]any{"op": "sub", "id": 1, "subject": "/" + topic + "/" + user + "/*"}); f.Code != "unauthenticated" {
				t.Errorf("without a token: %+v", f)
			}
			if f := ask(w, map[string]any{"op": "auth", "id": 1, "token": token(user)}); f.Op != "authed" {
				t.Fatalf("%+v", f)
			}
			return w
		}
		offsets := map[string]bool{}
		for i, user := range []string{"alice", "bob"} {
			for node := range 2 {
				w := connect(node, user)
				if f := ask(w, map[string]any{"op": "sub", "id": 1, "subject": "/" + topic + "/" + user + "/*"}); f.Op != "subbed" {
					t.Errorf("%s: %+v", user, f)
				}
				other := []string{"bob", "alice"}[i]
				for _, subject := range []string{"/" + other + "/*", "/" + other + "/1", "/*", "/room", ""} {
					if f := ask(w, map[string]any{"op": "sub", "id": 1, "subject": "/" + topic + subject}); f.Code != "forbidden" {
						t.Errorf("%s asked for %s: %+v", user, subject, f)
					}
				}
				if f := ask(w, map[string]any{"op": "pub", "id": 1, "subject": "/" + topic + "/" + other + "/1", "text": "x"}); f.Code != "forbidden" {
					t.Errorf("%s: %+v", user, f)
				}
				f := w.publish(t, map[string]any{"op": "pub", "subject": "/" + topic + "/room", "text": user, "mid": "m1", "ack": "replicated"})
				if f.Op != "acked" || node == 1 && !f.Duplicate { // node 0 comes first: the offsets are compared below
					t.Errorf("%s on node %d: %+v", user, node, f)
				}
				offsets[fmt.Sprint(f.Offset)] = true
			}
			for want, tok := range map[int]string{http.StatusOK: token(user), http.StatusUnauthorized: "x"} {
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.addr(0)+"/history/"+topic+"/"+user+"/*", nil)
				if err != nil {
					t.Fatal(err)
				}
				req.Header.Set("Authorization", "Bearer "+tok)
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
				if resp.StatusCode != want {
					t.Errorf("history: %d, want %d", resp.StatusCode, want)
				}
			}
		}
		if len(offsets) != 2 {
			t.Errorf("messages of two users with the same id are at the offsets %v", offsets)
		}
	})
}

// A node is not ready until it has a key to verify tokens with. Otherwise a rolling upgrade with a
// wrong address of the key set would continue until no node accepted a token.
func TestReadyOnceTheKeySetCame(t *testing.T) {
	t.Parallel()
	var there atomic.Bool
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !there.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		// RFC 7517, appendix A.1
		fmt.Fprint(w, `{"keys":[{"kty":"EC","crv":"P-256","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}`)
	}))
	defer provider.Close()
	address, err := url.Parse(provider.URL)
	if err != nil {
		t.Fatal(err)
	}
	c := stoppedCluster(t, &aKafka{brokers: kafkatest.Fake(t).Brokers()}, 1, "any", func(cfg *config.Config) {
		cfg.Groups = 1
		cfg.Auth = &jwtauth.Config{JWKS: address, Claim: "tidewire"}
	})
	c.start(0)
	const want = "not ready: cannot fetch the key set of TIDEWIRE_AUTH_JWKS_URL: the server answered with status 503\n"
	code, body := 0, ""
	eventually(t, "the node to lack nothing else", func() bool {
		code, body = c.nodes[0].ask("/readyz")
		return code == http.StatusOK || body == want
	})
	if code != http.StatusServiceUnavailable {
		t.Errorf("without a key /readyz answers %d %s", code, body)
	}
	there.Store(true)
	c.waitReady()
}

// A node asks the webhook for a decision, and sends the session and the claims of its token.
func TestWebhookOfANode(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	asked := make(chan map[string]any, 10)
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q map[string]any
		_ = json.NewDecoder(r.Body).Decode(&q)
		asked <- q
		fmt.Fprintf(w, `{"allow":%v,"ttl_s":60}`, q["subject"] == "/"+topic+"/yes")
	}))
	defer service.Close()
	address, err := url.Parse(service.URL)
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
		cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(longSecret) }, Claim: "tidewire", KeepClaims: true}
		cfg.Webhook = &webhook.Config{URL: address, Timeout: waitTime}
	})
	token := tokentest.HS256(longSecret, tokentest.Claims{"sub": "alice", "team": "blue"})
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	w, err := dialWire(ctx, c.addr(0))
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	for _, op := range []map[string]any{
		{"op": "auth", "token": token}, {"op": "sub", "id": 2, "subject": "/" + topic + "/no"}, {"op": "sub", "id": 3, "subject": "/" + topic + "/yes"},
	} {
		if err := w.send(ctx, op); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"authed", "error", "subbed"} {
		f, err := w.next(ctx)
		if err != nil || f.Op != want || f.Op == "error" && f.Code != "forbidden" {
			t.Fatalf("want %s: %+v, %v", want, f, err)
		}
	}
	q := <-asked
	claims, _ := q["claims"].(map[string]any)
	if q["user"] != "alice" || q["action"] != "sub" || q["session"] == "" || claims["team"] != "blue" {
		t.Errorf("the questions to the webhook are %v", q)
	}
}
