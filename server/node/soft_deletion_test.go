package node

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// Jackson writes a time as an array, which gets the same segment as null. The removed member kept reading, and nothing warned.
func TestSoftDeletionWithAnArrayEndsTheSubscription(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		d := newDesk(t, k, kafkatest.Topic(t)+"-")
		producer := kafkatest.NewManualProducer(t, k.brokers)
		producer.Produce(row(d.members, "anna/1", `{"deleted_at":null}`), row(d.members, "ben/1", `{"deleted_at":null}`), row(d.tickets, "1/7", "{}"))
		c := startCluster(t, k, 1, d.topics(), func(cfg *config.Config) {
			withTokens(cfg)
			m, err := bridge.ParseMapping("seats+state=" + d.members + ":${key[0]}/${key[1]}/${deleted_at[asc]}/${key}")
			if err != nil {
				t.Fatal(err)
			}
			rule, err := auth.ParseRule("/" + d.tickets + "/{team}/* if /seats/${sub}/{team}/null/*")
			if err != nil {
				t.Fatal(err)
			}
			m.AddCondition(rule.Conditions()[0])
			cfg.Mappings = append(cfg.Mappings, m)
			cfg.Auth.Rules = auth.NewRules([]*auth.Rule{rule}, nil)
		})
		node, tickets := c.nodes[0], "/"+d.tickets+"/1/*"
		statusOf := func(user string) int {
			status, _ := getAs(t, node.cfg.Listen, user, "/state?subject="+tickets)
			return status
		}
		eventually(t, "anna to be allowed", func() bool { return statusOf("anna") == http.StatusOK })
		w := login(t, node, plainToken(t, "anna"))
		if f, err := w.ask(t.Context(), 1, map[string]any{"op": "sub", "subject": tickets}); err != nil || f.Op != "subbed" {
			t.Fatalf("%+v, %v", f, err)
		}

		producer.Produce(row(d.members, "anna/1", `{"deleted_at":[2026,3,1,9,30]}`))
		for {
			f, err := w.next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if f.Op == "unsubbed" && f.Reason == "forbidden" {
				break
			}
		}
		if anna, ben := statusOf("anna"), statusOf("ben"); anna != http.StatusForbidden || ben != http.StatusOK {
			t.Errorf("anna gets %d, and ben %d", anna, ben)
		}
		const warning = "only a JSON null matches null in a rule: deleted_at is an array in 1 row"
		for path, want := range map[string]string{
			"/status":  warning,
			"/metrics": `tidewire_topic_warnings{topic="seats"}`,
			"/explain?user=anna&subject=/" + d.tickets + "/1/7": warning,
			"/explain?subject=/" + d.members + "/anna/1":        "deleted_at[asc] is an array and comes last (no rule matches this segment)",
		} {
			eventually(t, path+" to say "+want, func() bool {
				_, text := node.askAs(t, path, nil)
				return strings.Contains(text, want)
			})
		}
	})
}
