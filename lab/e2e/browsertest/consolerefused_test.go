package browsertest

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// Each of three nodes refuses its apps for another reason, and one console shows all three until they are corrected.
func TestConsoleSaysWhyClientsAreRefused(t *testing.T) {
	b := findBrowser(t)
	const secret = "a secret that this test alone has, and nobody else"
	var isCorrected atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !isCorrected.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
		_, _ = w.Write([]byte(`{"allow":true,"ttl_s":60}`))
	}))
	t.Cleanup(service.Close)
	address, err := url.Parse(service.URL)
	if err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "orders"))
	nodes := nodetest.Serve(t, 3, kafka.Brokers(), "orders", func(c *config.Config) {
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire"}
		c.Webhook = &webhook.Config{URL: address}
	})
	// connect sends twenty requests for an event stream.
	connect := func(n *nodetest.Served, signedWith, origin string) error {
		for range 20 {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.Addr()+"/sse?subject=/orders/*", nil)
			if err != nil {
				return err
			}
			req.Close = true
			req.Header.Set("Authorization", "Bearer "+tokentest.HS256(signedWith, tokentest.Claims{"sub": "anna"}))
			req.Header.Set("Origin", origin)
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			_ = res.Body.Close()
		}
		return nil
	}
	consoleOf(b, kafka, nodes[0]).run(t, "consolerefused", map[string]any{"actions": serveActions(t, map[string]func() error{
		"refuse": func() error {
			return errors.Join(connect(nodes[0], "not "+secret, ""), connect(nodes[1], secret, "https://<img src=x>.example"), connect(nodes[2], secret, ""))
		},
		"correct": func() error {
			isCorrected.Store(true)
			return errors.Join(connect(nodes[0], secret, ""), connect(nodes[1], secret, ""), connect(nodes[2], secret, ""))
		},
	})})
}
