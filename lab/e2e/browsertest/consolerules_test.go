package browsertest

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// The rule is the manual's for soft deletions. Ben's row has been deleted in that way.
func TestConsoleWithARule(t *testing.T) {
	d := &demo{browser: findBrowser(t), Demo: &nodetest.Demo{}}
	brokers := kafkatest.Fake(t).Brokers()
	d.Kafka = brokers[0]
	for _, topic := range []string{"members", "queue"} {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
			t.Fatal(err)
		}
	}
	record := func(topic, key, value string) *kgo.Record {
		return &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value)}
	}
	d.produce(t,
		record("members", "1", `{"user_id":"anna","team_id":7,"deleted_at":null}`),
		record("members", "2", `{"user_id":"ben","team_id":7,"deleted_at":null}`),
		record("members", "2", `{"user_id":"ben","team_id":7,"deleted_at":"2026-03-01T09:30:00Z"}`),
		record("queue", "7/17", `{"title":"No sound"}`))
	seats, err := bridge.ParseMapping("seats+state=members:${user_id}/${team_id}/${deleted_at[asc]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	rule, err := auth.ParseRule("/queue/{team}/* if /seats/${sub}/{team}/null/*")
	if err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, brokers, "members,queue", func(c *config.Config) {
		c.Mappings = []*bridge.Mapping{seats}
		c.Auth = &jwtauth.Config{
			Secret: func() []byte { return []byte("a secret that this test alone has, and nobody else") },
			Claim:  "tidewire",
			Rules:  auth.NewRules([]*auth.Rule{rule}, nil),
		}
	})[0]
	d.Clients, d.Admin = []string{n.Addr()}, []string{n.AdminAddr()}
	wait.Sparingly(2*time.Minute)(t, "the node to know its table", func() bool {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.AdminAddr()+"/explain?subject=/queue/7/17&user=anna", nil)
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return strings.Contains(string(text), "/null/* is there")
	})
	d.run(t, "consolerules", nil)
}
