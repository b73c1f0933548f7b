package node

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/warnings"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// warnedNode is a node with the topic orders, whose warnings a test reads in all their places.
type warnedNode struct {
	write func(count int, key, value []byte)
	// expect checks that a topic has one warning with the text now, or none, and how often the text
	// was logged.
	expect func(topic, text string, now bool, logged int)
	// has checks that an answer of the admin port, without its white space, has a text.
	has func(path, text string)
	// configure changes settings of the topic in Kafka.
	configure func(settings map[string]string)
}

func withWarnings(t *testing.T, settings map[string]string, mapped bool, test func(warnedNode), changes ...func(*config.Config)) {
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, settings)
		mine, err := bridge.ParseMapping("mine+state=orders:${value.customer}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		log := &printed.Text{}
		c := startCluster(t, k, 1, "orders", func(cfg *config.Config) {
			if cfg.Log = zerolog.New(log).Level(zerolog.WarnLevel); mapped {
				cfg.Mappings = []*bridge.Mapping{mine}
			} else {
				cfg.State = cfg.Topics
			}
			for _, change := range changes {
				change(cfg)
			}
		})
		producer := kafkatest.NewProducer(t, k.brokers)
		test(warnedNode{func(count int, key, value []byte) {
			var records []*kafkatest.Record
			for range count {
				records = append(records, &kafkatest.Record{Topic: "orders", Key: key, Value: value})
			}
			producer.Produce(records...)
			c.waitIngested("orders")
		}, func(topic, text string, now bool, logged int) {
			t.Helper()
			time.Sleep(2 * warnings.RetentionEvery) // virtual time, in which the node could repeat itself
			_, status := c.nodes[0].ask("/status")
			_, metrics := c.nodes[0].ask("/metrics")
			counted := strings.Contains(metrics, fmt.Sprintf("tidewire_topic_warnings{topic=%q} 1\n", topic))
			var parsed bridge.NodeStatus
			if err := json.Unmarshal([]byte(status), &parsed); err != nil {
				t.Fatal(err)
			}
			if (len(parsed.Warnings) > 0) != now || strings.Contains(fmt.Sprint(parsed.Warnings), text) != now || counted != now || log.Count(text) != logged {
				t.Errorf("want %q: %v, logged %d times; counted %v\n%s\n%s", text, now, logged, counted, status, log)
			}
		}, func(path, text string) {
			t.Helper()
			if _, answer := c.nodes[0].ask(path); !strings.Contains(strings.Join(strings.Fields(answer), ""), text) {
				t.Errorf("want %s in\n%s", text, answer)
			}
		}, func(settings map[string]string) {
			if err := kafkatest.Admin(k.brokers).SetTopicConfig(t.Context(), "orders", settings); err != nil {
				t.Fatal(err)
			}
		}})
	})
}

func TestWarnsOfRecordsWithoutSubjects(t *testing.T) {
	t.Parallel()
	withWarnings(t, map[string]string{"cleanup.policy": "compact"}, true, func(n warnedNode) {
		const text = "records of orders: they lack value.customer"
		key, good, bad := []byte("1"), []byte(`{"customer":1}`), []byte(`{"client":1}`)
		n.write(1, key, nil) // a deletion
		n.expect("mine", text, false, 0)
		n.write(2, key, bad)
		n.expect("mine", text, true, 1)
		n.write(1, []byte("2"), good)
		n.expect("mine", text, true, 1)
		n.has("/status", `"topic":"mine","reason":"missing","records":2,"partition":0,"offset":2,`)
		n.has("/metrics", `tidewire_unlisted_records_total{reason="missing",topic="mine"}2`)
		n.has("/metrics", `tidewire_state_unlisted_keys{topic="mine"}1`)
		n.write(1, key, good) // the row is mended
		n.expect("mine", text, false, 1)
		n.write(1, key, bad)
		n.expect("mine", text, true, 1)
	})
}

func TestWarnsOfStateWithoutKeys(t *testing.T) {
	t.Parallel()
	withWarnings(t, map[string]string{"retention.ms": "-1"}, false, func(n warnedNode) {
		n.write(2, nil, []byte("1"))
		n.expect("orders", "have no keys", true, 1)
		n.write(1, []byte("1"), []byte("1"))
		n.expect("orders", "have no keys", true, 1)
	})
}

func TestWarnsOfTableWithoutFormat(t *testing.T) {
	t.Parallel()
	withWarnings(t, map[string]string{"cleanup.policy": "compact"}, false, func(n warnedNode) {
		n.write(1, []byte("1"), []byte(`{"id":1}`))
		n.expect("orders", "orders=debezium", false, 0)
		n.write(1, []byte("1"), []byte(`{"before":null,"after":{"id":1},"op":"c"}`))
		n.expect("orders", "orders=debezium", true, 1)
	})
}

// The advice to compact says what that deletes. For a topic that TIDEWIRE_STATE names it is only logged, unless a rule
// depends on the topic.
func TestWarnsOfTableThatExpires(t *testing.T) {
	t.Parallel()
	rule, err := auth.ParseRule("/orders/1 if /orders/${sub}/*")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		mapped, isLasting bool
		change            func(*config.Config)
	}{
		"named":                     {false, false, func(*config.Config) {}},
		"source of a mapping":       {true, true, func(*config.Config) {}},
		"named source of a mapping": {true, false, func(cfg *config.Config) { cfg.State = cfg.Topics }},
		"named table of a rule": {false, true, func(cfg *config.Config) {
			withTokens(cfg)
			cfg.Auth.Rules = auth.NewRules([]*auth.Rule{rule}, nil)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withWarnings(t, map[string]string{"cleanup.policy": "delete", "retention.ms": "604800000"}, c.mapped, func(n warnedNode) {
				n.expect("orders", "(retention.ms=604800000): set cleanup.policy=compact", c.isLasting, 1)
				n.expect("orders", "Compaction deletes all but the newest record of each key, so since, last", c.isLasting, 1)
				if !c.isLasting {
					n.has("/metrics", `tidewire_topic_warnings{topic="orders"}0`)
				}
			}, c.change)
		})
	}
}

// Kafka applies its retention to a topic with compact,delete too, so a membership that nobody rewrites is lost.
func TestWarnsOfCompactedTableThatExpires(t *testing.T) {
	t.Parallel()
	ruleOn := func(table string) func(*config.Config) {
		rule, err := auth.ParseRule("/orders/1 if /" + table + "/${sub}/*")
		if err != nil {
			t.Fatal(err)
		}
		return func(cfg *config.Config) {
			withTokens(cfg)
			cfg.Auth.Rules = auth.NewRules([]*auth.Rule{rule}, nil)
			cfg.State = kafkaio.Selectors{}
		}
	}
	const ofRule, ofList = "users lose the permissions", "rows that do not change leave the lists"
	for _, c := range []struct {
		name   string
		mapped bool
		change func(*config.Config)
		want   string // empty: the topic is like that of replies
	}{
		{"table of a rule", false, ruleOn("orders"), ofRule},
		{"source of a rule's mapping", true, ruleOn("mine"), ofRule},
		{"source of a mapping with state", true, func(*config.Config) {}, ofList},
		{"only named in TIDEWIRE_STATE", false, func(*config.Config) {}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			week := map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "604800000"}
			withWarnings(t, week, c.mapped, func(n warnedNode) {
				if c.want == "" {
					n.expect("orders", "cleanup.policy", false, 0)
					return
				}
				n.expect("orders", c.want, true, 1)
				n.configure(map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "-1"})
				n.expect("orders", c.want, false, 1)
				n.configure(map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "-1", "retention.bytes": "1000000"})
				n.expect("orders", "(retention.bytes=1000000)", true, 1)
				n.configure(map[string]string{"cleanup.policy": "compact", "retention.ms": "604800000"})
				n.expect("orders", c.want, false, 2)
			}, c.change)
		})
	}
}

func TestCountsValuesThatCannotBeCut(t *testing.T) {
	t.Parallel()
	for _, mark := range []string{"", "+state"} {
		all, err := bridge.ParseMapping("all" + mark + "=orders:all/${key}")
		if err != nil {
			t.Fatal(err)
		}
		withWarnings(t, nil, true, func(n warnedNode) {
			for _, value := range [][]byte{[]byte(`[1]`), []byte(`{"id":`), nil, []byte(`{"id":1}`), []byte(`"{}"`)} {
				n.write(1, []byte("1"), value)
			}
			time.Sleep(time.Minute) // virtual time
			for _, topic := range []string{"orders", "all"} {
				n.has("/status", `"topic":"`+topic+`","reason":"cannot_cut","records":2,"partition":0,"offset":1,`)
			}
			n.has("/metrics", `tidewire_topic_warnings{topic="all"}`)
		}, func(cfg *config.Config) {
			cfg.Mappings = []*bridge.Mapping{all}
			cfg.Fields = fieldLists(t, map[string]string{"orders": "id", "all": "id"})
		})
	}
}
