package node

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/console"
	"github.com/tidewire/tidewire/server/explain/report"
)

// An operator opens the console only after the outages have begun. Explain used to judge by the node's own copy.
func TestConsoleThatOpensDuringAnOutage(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, map[string]string{"cleanup.policy": "compact"})
		kafkatest.NewProducer(t, k.brokers).Produce(&kafkatest.Record{Topic: topic, Key: []byte("17"), Value: []byte("{}")})
		c := startCluster(t, k, 3, topic, nil)
		get := func(path string, into any) {
			t.Helper()
			_, body := c.nodes[0].ask(path)
			if err := json.Unmarshal([]byte(body), into); err != nil {
				t.Fatal(err, body)
			}
		}
		explain := func(key string, want report.Cause, sentence string) {
			t.Helper()
			var r report.Report
			get("/explain?subject=/"+topic+"/"+key, &r)
			if r.Cause != want || !strings.Contains(r.Sentence, sentence) {
				t.Errorf("key %s: %+v", key, r)
			}
		}
		time.Sleep(15 * time.Second)
		explain("17", report.NoSession, "The record is there")
		c.stop(2)
		time.Sleep(time.Minute)
		c.net.Isolate("broker1", 2*time.Minute)
		time.Sleep(time.Minute)

		var s console.Status
		get("/status?view=console", &s)
		// A request to a Kafka that hangs fails only after its timeout.
		for key, want := range map[string][2]int64{"unreachable": {118, 135}, "kafka unreachable": {35, 60}} {
			d := s.Durations[key]
			if d.IsLowerBound || d.Seconds < want[0] || d.Seconds > want[1] {
				t.Errorf("%s: %+v, want %v seconds", key, s.Durations, want)
			}
		}
		explain("17", report.NotRead, "Kafka does not answer n1")
		explain("18", report.NotRead, "Kafka does not answer n1")
	})
}

// The warnings of a mapping list the fields of records, and its template names one.
func TestReadTokenSeesNoNameOfAHiddenField(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const adminToken, readToken = "the admin token of this test", "the read token of this test"
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, map[string]string{"cleanup.policy": "compact"})
		kafkatest.NewProducer(t, k.brokers).Produce(
			&kafkatest.Record{Topic: topic, Key: []byte("1"), Value: []byte(`{"item":"tea","diagnosis":1}`)},
			&kafkatest.Record{Topic: topic, Key: []byte("2"), Value: []byte(`{"item":"tea","patient":7,"salary":1}`)})
		mine, err := bridge.ParseMapping("mine+state=" + topic + ":${patient}/${due[asc]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		shown, err := fields.ParseList("item|due")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
			cfg.Mappings, cfg.Fields = []*bridge.Mapping{mine}, fields.NewProjections(map[string]*fields.List{"mine": shown}, nil, nil)
			cfg.Admin.Token, cfg.Admin.ReadToken = secret.Of(adminToken), secret.Of(readToken)
		})
		time.Sleep(15 * time.Second)
		for _, path := range []string{"/status", "/status?cluster=true", "/status?view=console"} {
			for _, token := range []string{adminToken, readToken, adminToken} {
				_, body := c.nodes[0].askAs(t, path, map[string]string{"Authorization": "Bearer " + token})
				if !strings.Contains(body, `"reason": "missing"`) {
					t.Errorf("%s with %s does not count the unmapped record: %s", path, token, body)
				}
				for _, name := range []string{"patient", "diagnosis"} {
					if strings.Contains(body, name) != (token == adminToken) {
						t.Errorf("%s with %s, the field %s: %s", path, token, name, body)
					}
				}
				if token == readToken && (strings.Contains(body, "salary") || !strings.Contains(body, "there is a warning about mine")) {
					t.Errorf("%s with %s, the warning of the sort field: %s", path, token, body)
				}
			}
		}
	})
}
