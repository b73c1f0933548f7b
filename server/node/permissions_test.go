package node

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/explain/report"
	"github.com/tidewire/tidewire/server/warnings"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// A desk has the topics of a helpdesk. Their names have a prefix, so that tests can share a Kafka.
type desk struct {
	members, tickets, comments, commands string
}

const deskPartitions = 2

func newDesk(t *testing.T, k *aKafka, prefix string) desk {
	d := desk{prefix + "members", prefix + "tickets", prefix + "comments", prefix + "commands"}
	for _, name := range []string{d.members, d.tickets, d.comments} {
		k.create(t, name, deskPartitions, map[string]string{"cleanup.policy": "compact"})
	}
	k.create(t, d.commands, 1, nil)
	return d
}

func (d desk) topics() string { return d.members + "," + d.tickets + "," + d.comments }

// configure lets members read the queue of their team and the comments of its tickets, and publish commands.
func (d desk) configure(t *testing.T, cfg *config.Config) {
	withTokens(cfg)
	withEdges(cfg)
	for _, text := range []string{"queue+state=%s:${team}/${key}", "team-of+state=%s:${key}/${team}/${key}"} {
		m, err := bridge.ParseMapping(fmt.Sprintf(text, d.tickets))
		if err != nil {
			t.Fatal(err)
		}
		cfg.Mappings = append(cfg.Mappings, m)
	}
	rule := func(target, first string) *auth.Rule {
		r, err := auth.ParseRule(target + " if " + first + " /" + d.members + "/${sub}/{team}")
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	cfg.Auth.Rules = auth.NewRules(
		[]*auth.Rule{rule("/queue/{team}/*", ""), rule("/"+d.comments+"/{ticket}/*", "/team-of/{ticket}/{team}/*")},
		[]*auth.Rule{rule("/"+d.commands+"/{team}", "")})
	var err error
	if cfg.PublishTopics, err = kafkaio.ParseSelectors(d.commands); err != nil {
		t.Fatal(err)
	}
}

// plainToken returns a token that names a user and has no permissions of its own.
func plainToken(t *testing.T, user string) string {
	claims := tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()}
	return tokentest.HS256(tokenSecret, claims)
}

func getAs(t *testing.T, addr, user, path string) (status int, body string) {
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+path, nil)
	req.Header.Set("Authorization", "Bearer "+plainToken(t, user))
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func row(topic, key, value string) *kafkatest.Record {
	r := &kafkatest.Record{Topic: topic, Key: []byte(key), Partition: bridge.PartitionFor([]byte(key), deskPartitions)}
	if value != "" {
		r.Value = []byte(value)
	}
	return r
}

// openTransaction writes to each partition of a topic, so that consumers get nothing after it until abort is called.
func openTransaction(t *testing.T, k *aKafka, topic string) (abort func()) {
	p := kafkatest.NewTransactionalProducer(t, k.brokers, topic+time.Now().String(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionTimeout(5*time.Minute))
	if err := p.Client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for partition := range int32(deskPartitions) {
		p.Produce(&kafkatest.Record{Topic: topic, Partition: partition, Key: []byte("eve/1"), Value: []byte("{}")})
	}
	return func() {
		if err := p.Client.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
			t.Error(err)
		}
	}
}

func TestPermissionsFromTables(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		d := newDesk(t, k, kafkatest.Topic(t)+"-")
		producer := kafkatest.NewManualProducer(t, k.brokers)
		producer.Produce(row(d.members, "anna/1", "{}"), row(d.members, "cleo/1", "{}"), row(d.members, "cleo/2", "{}"),
			row(d.tickets, "7", `{"team":1}`), row(d.comments, "7/1", `"hello"`))
		c := startCluster(t, k, 3, d.topics(), func(cfg *config.Config) { d.configure(t, cfg) })
		edge := c.addEdge("e1")
		thread := "/" + d.comments + "/7/*"
		wantStatus := func(a *aNode, user string, want int) {
			t.Helper()
			eventually(t, fmt.Sprintf("%s to answer %s with %d", a.cfg.NodeID, user, want), func() bool {
				status, _ := getAs(t, a.cfg.Listen, user, "/state?subject="+thread)
				return status == want
			})
		}
		follow := func(a *aNode, user string) *wire {
			t.Helper()
			wantStatus(a, user, http.StatusOK)
			w := login(t, a, plainToken(t, user))
			if f, err := w.ask(t.Context(), 1, map[string]any{"op": "sub", "subject": thread}); err != nil || f.Op != "subbed" {
				t.Fatalf("%s: %+v, %v", user, f, err)
			}
			return w
		}
		next := func(w *wire) string {
			t.Helper()
			for {
				f, err := w.next(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if f.Op == "msg" || f.Op == "unsubbed" {
					return f.Reason + string(f.Data)
				}
			}
		}
		explain := func(user string) (r report.Report) {
			_, text := c.nodes[0].askAs(t, "/explain?subject=/"+d.comments+"/7/1&user="+user, nil)
			if err := json.Unmarshal([]byte(text), &r); err != nil {
				t.Fatal(text)
			}
			return r
		}

		// The ticket moves to another team. Cleo is in both.
		onVoter, onEdge, ofBoth := follow(c.nodes[0], "anna"), follow(edge, "anna"), follow(c.nodes[1], "cleo")
		producer.Produce(row(d.tickets, "7", `{"team":2}`))
		for _, w := range []*wire{onVoter, onEdge} {
			if got := next(w); got != "forbidden" {
				t.Errorf("anna got %s", got)
			}
		}
		producer.Produce(row(d.comments, "7/2", `"moved"`))
		if got := next(ofBoth); got != `"moved"` {
			t.Errorf("cleo got %s", got)
		}
		missing := "/team-of/7/2/* is there; /" + d.members + "/anna/2 is missing"
		if r := explain("anna"); r.Cause != report.Refused || !strings.Contains(r.Sentence, missing) || !strings.Contains(r.Sentence, "/{ticket}/* if ") {
			t.Errorf("%s: %s", r.Cause, r.Sentence)
		}
		for user, want := range map[string]string{"cleo": "/cleo/2 is there", "ben": "/ben/2 is missing"} { // ben has no session
			if facts := fmt.Sprint(explain(user).Sessions); !strings.Contains(facts, want) {
				t.Errorf("%s: %s", user, facts)
			}
		}
		for user, want := range map[string]bool{"anna": true, "ben": false} {
			if status, text := getAs(t, c.addr(0), user, "/asyncapi.json"); status != http.StatusOK || strings.Contains(text, "/queue/{team}/*") != want {
				t.Errorf("the description for %s: %d %.300s", user, status, text)
			}
		}

		// Cleo is removed behind an open transaction, while two nodes are down. They come back ready.
		restarted := []int{2, 3}
		for _, i := range restarted {
			c.stop(i)
		}
		abort := openTransaction(t, k, d.members)
		producer.Produce(row(d.members, "cleo/2", ""))
		for _, i := range restarted {
			c.start(i)
		}
		c.waitReady()
		for range 20 {
			for _, i := range restarted {
				if status, body := getAs(t, c.addr(i), "cleo", "/state?subject="+thread); status != http.StatusServiceUnavailable {
					t.Fatalf("behind the transaction: %d %s", status, body)
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
		abort()
		for _, a := range c.nodes {
			wantStatus(a, "cleo", http.StatusForbidden)
		}
		producer.Produce(row(d.members, "anna/2", "{}"))
		wantStatus(edge, "anna", http.StatusOK)
	})
}

// Kafka Connect can keep a transaction open for a minute. All dependent deliveries paused for half of that time.
func TestSlowTransactionsPauseNothing(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		d := newDesk(t, k, kafkatest.Topic(t)+"-")
		producer := kafkatest.NewManualProducer(t, k.brokers)
		producer.Produce(row(d.members, "anna/1", "{}"), row(d.tickets, "7", `{"team":1}`))
		connector := kafkatest.NewTransactionalProducer(t, k.brokers, d.members,
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionTimeout(5*time.Minute))
		begin := func(user string) {
			if err := connector.Client.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			connector.Produce(row(d.members, user+"/1", "{}"), row(d.members, "anna/1", "{}"))
		}
		commit := func() {
			if err := connector.Client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
				t.Fatal(err)
			}
		}
		begin("eve")
		defer commit()
		c := startCluster(t, k, 1, d.topics(), func(cfg *config.Config) { d.configure(t, cfg) })
		status := func(user string) int {
			status, _ := getAs(t, c.addr(0), user, "/state?subject=/queue/1/*")
			return status
		}
		eventually(t, "a node that starts behind the transaction to allow a member", func() bool { return status("anna") == http.StatusOK })
		if got := status("eve"); got != http.StatusForbidden {
			t.Errorf("a member whose row is not committed gets %d", got)
		}
		commit()
		begin("fay")
		eventually(t, "the commit to admit its member", func() bool { return status("eve") == http.StatusOK })
		if k.real != nil { // The rest takes minutes, so it needs virtual time.
			return
		}
		for second := 1; second < 3*60; second++ {
			time.Sleep(time.Second)
			if got := status("anna"); got != http.StatusOK {
				t.Fatalf("after %d seconds of transactions a member gets %d", second, got)
			}
			if second%60 == 0 {
				commit()
				begin(fmt.Sprint("user", second))
			}
		}
		producer.Produce(row(d.members, "anna/1", ""))
		time.Sleep(lagTime)
		if got := status("anna"); got != http.StatusServiceUnavailable {
			t.Errorf("a member whose removal the transaction hides gets %d", got)
		}
	})
}

// The answer was `limit`, at which apps keep their stored lists, and the operator learned nothing.
func TestRuleOverItsLimitDeniesAndWarns(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		d := newDesk(t, k, "")
		rows := []*kafkatest.Record{row(d.members, "anna/common", "{}"), row(d.members, "ben/common", "{}")}
		for team := range auth.MaxVisits + 1 {
			rows = append(rows, row(d.members, fmt.Sprint("anna/a", team), "{}"), row(d.members, fmt.Sprint("cleo/c", team), "{}"))
		}
		kafkatest.NewManualProducer(t, k.brokers).Produce(rows...)
		rule, err := auth.ParseRule("/comments/{user} if /members/${sub}/{team} /members/{user}/{team}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, k, 1, d.topics(), func(cfg *config.Config) {
			withTokens(cfg)
			cfg.Auth.Rules = auth.NewRules([]*auth.Rule{rule}, nil)
		})
		eventually(t, "anna to read the profile of a teammate", func() bool {
			status, _ := getAs(t, c.addr(0), "anna", "/state?subject=/comments/ben")
			return status == http.StatusOK
		})
		if status, body := getAs(t, c.addr(0), "anna", "/state?subject=/comments/cleo"); status != http.StatusForbidden || !strings.Contains(body, "1024 keys") {
			t.Errorf("%d %s", status, body)
		}
		warns := func() bool { return strings.Contains(fmt.Sprint(c.nodes[0].node.warnings.OfTopics()), rule.String()) }
		eventually(t, "a warning that names the rule", warns)
		time.Sleep(warnings.RuleLimitTime + 2*warnings.ListsEvery)
		if warns() {
			t.Error("the warning stays")
		}
	})
}
