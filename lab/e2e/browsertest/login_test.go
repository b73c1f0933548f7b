package browsertest

import (
	"testing"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// If the admin port requires a token, the console asks for it.
func TestConsoleLogin(t *testing.T) {
	d := &demo{browser: findBrowser(t)}
	const token = "a token of this test alone"
	n := nodetest.Serve(t, 1, kafkatest.Fake(t).Brokers(), "nothing", func(c *config.Config) { c.Admin.Token = secret.Of(token) })[0]
	d.Demo = &nodetest.Demo{Clients: []string{n.Addr()}, Admin: []string{n.AdminAddr()}}
	d.run(t, "login", map[string]any{"token": token})
}
