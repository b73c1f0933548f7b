package node

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/warnings"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/presence"
)

// logIn shows a token that lasts half a minute. rights is its claim about permissions.
func (k *talk) logIn(user string, rights map[string]any) *talk {
	k.t.Helper()
	token := tokentest.HS256(tokenSecret, tokentest.Claims{
		"sub": user, "iat": time.Now().Unix(), "exp": time.Now().Add(30 * time.Second).Unix(), "tidewire": rights,
	})
	if f := k.ask(`"op":"auth","token":%q`, token); f.Op != "authed" {
		k.t.Fatalf("auth: answered %+v", f)
	}
	return k
}

func mayPublish(subjects ...string) map[string]any { return map[string]any{"pub": subjects} }

// loses expects that the node takes a hold away.
func (k *talk) loses(subject, reason string, passing bool) {
	k.t.Helper()
	if f := k.want("unheld"); f.Subject != subject || f.Reason != reason || f.RetryMS > 0 != passing {
		k.t.Errorf("got %+v, want %s for %s, with retry_ms: %v", f, reason, subject, passing)
	}
}

func TestHoldsFollowTheToken(t *testing.T) {
	auditFile := filepath.Join(t.TempDir(), "audit.jsonl")
	inPresenceBubble(t, func(cfg *config.Config) {
		withTokens(cfg)
		cfg.Audit.File = auditFile
		cfg.Anonymous, _ = auth.ParseRights(nil, []string{"/presence/lobby"})
	}, func(t *testing.T, c *aCluster) {
		k := dial(t, c.addr(0))
		k.refused("unauthenticated", `"op":"hold","subject":"/presence/1/anna","data":1`)
		c.awaitPresent(map[string]string{k.hold("/presence/lobby", "1"): "1"})
		k.logIn("anna", mayPublish("/presence/1/anna", "/presence/2/anna"))
		k.loses("/presence/lobby", "other_user", true)
		k.refused("forbidden", `"op":"hold","subject":"/presence/1/ben","data":1`)
		one, two := k.hold("/presence/1/anna", "1"), k.hold("/presence/2/anna", "2")
		c.awaitPresent(map[string]string{one: "1", two: "2"})

		k.logIn("anna", mayPublish("/presence/1/anna"))
		k.loses("/presence/2/anna", "forbidden", false)
		c.awaitPresent(map[string]string{one: "1"})

		k.logIn("ben", mayPublish("/presence/*"))
		k.loses("/presence/1/anna", "other_user", false)
		c.awaitPresent(nil)

		expiring := k.hold("/presence/1/ben", "3")
		revoked := dial(t, c.addr(0)).logIn("eve", mayPublish("/presence/*")).hold("/presence/1/eve", "4")
		c.awaitPresent(map[string]string{expiring: "3", revoked: "4"})
		c.nodes[0].mustRevoke(t, `{"subject":"eve"}`)
		c.awaitPresent(map[string]string{expiring: "3"})
		c.awaitPresent(nil)

		for _, r := range kafkatest.ReadCommitted(t, c.kafka.brokers, "presence") {
			isUser := func(h kgo.RecordHeader) bool { return h.Key == bridge.HeaderUser && string(h.Value) == "anna" }
			if slices.ContainsFunc(r.Headers, isUser) != strings.Contains(string(r.Key), "anna") {
				t.Errorf("a record of %s has the headers %q", r.Key, r.Headers)
			}
		}
		c.stop(0)
		audited, _ := os.ReadFile(auditFile)
		for text, want := range map[string]int{`"action":"hold","result":"ok"`: 5, `"action":"hold","result":"forbidden","user":"anna"`: 1} {
			if strings.Count(string(audited), text) != want {
				t.Errorf("want %d lines with %s in\n%s", want, text, audited)
			}
		}
	})
}

func TestHoldEndsWithAMembership(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "members", 1, compacted)
		members := kafkatest.NewProducer(t, k.brokers)
		for _, key := range []string{"anna/1", "anna/2"} {
			members.Produce(&kafkatest.Record{Topic: "members", Key: []byte(key), Value: []byte("1")})
		}
		rule, err := auth.ParseRule("/presence/{team}/${sub} if /members/${sub}/{team}")
		if err != nil {
			t.Fatal(err)
		}
		c := presenceCluster(t, k, 1, func(cfg *config.Config) {
			withTokens(cfg)
			cfg.Auth.Rules = auth.NewRules(nil, []*auth.Rule{rule})
			cfg.Topics, _ = cfg.Topics.With("members")
		})
		anna := dial(t, c.addr(0)).logIn("anna", mayPublish("/chat/*"))
		eventually(t, "the table to be known", func() bool {
			return anna.once(`"op":"hold","subject":"/presence/3/anna","data":1`).RetryMS == 0
		})
		one, two := anna.hold("/presence/1/anna", "1"), anna.hold("/presence/2/anna", "2")
		c.awaitPresent(map[string]string{one: "1", two: "2"})
		members.Produce(&kafkatest.Record{Topic: "members", Key: []byte("anna/2")})
		anna.loses("/presence/2/anna", "forbidden", false)
		c.awaitPresent(map[string]string{one: "1"})
	})
}

func TestHoldsCountAsPublishes(t *testing.T) {
	inPresenceBubble(t, withTokens, func(t *testing.T, c *aCluster) {
		rights := map[string]any{"pub": []string{"/presence/*", "/chat/*"}, "max": map[string]int{"publishes_per_second": 3}}
		holder, publisher := dial(t, c.addr(0)).logIn("anna", rights), dial(t, c.addr(0)).logIn("anna", rights)
		for holds := 0; holder.once(`"op":"hold","subject":"/presence/anna","data":1`).Code != "rate_limited"; holds++ {
			if holds > 6 {
				t.Fatal("no hold was refused")
			}
		}
		publisher.refused("rate_limited", `"op":"pub","subject":"/chat/1","data":1`)
		if f := holder.once(`"op":"hold","subject":"/presence/anna"`); f.Op != "held" {
			t.Errorf("letting go was answered with %+v", f)
		}
	})
}

// Holders cost nothing while they are idle: the node's beats are all that is written, and these end with
// the last key. A list does not have them.
func TestIdleHoldersWriteNothing(t *testing.T) {
	inPresenceBubble(t, func(cfg *config.Config) { cfg.Heartbeat = time.Hour }, func(t *testing.T, c *aCluster) {
		written := func() (beats, others int) {
			for _, r := range kafkatest.ReadCommitted(t, c.kafka.brokers, "presence") {
				if string(r.Key) == presence.HeartbeatKey {
					beats++
				} else {
					others++
				}
			}
			return beats, others
		}
		var holders []*talk
		for range 10 {
			k := dial(t, c.addr(0))
			k.hold("/presence/anna", "1")
			holders = append(holders, k)
		}
		time.Sleep(time.Minute) // virtual time
		if beats, others := written(); beats < 11 || beats > 13 || others != len(holders) {
			t.Errorf("after a minute the topic has %d beats and %d other records", beats, others)
		}
		reader := dial(t, c.addr(0))
		reader.sub("/presence/*", `,"state":true`)
		if list := reader.backlog("/presence/*"); len(list) != len(holders) {
			t.Errorf("the list has %d records", len(list))
		}
		for _, k := range holders {
			_ = k.c.Close(websocket.StatusNormalClosure, "")
		}
		time.Sleep(15 * time.Second)
		before, _ := written()
		time.Sleep(time.Minute)
		if beats, others := written(); beats != before || others != 2*len(holders) {
			t.Errorf("without keys there were %d more beats, and the topic has %d other records", beats-before, others)
		}
	})
}

// The clients are on their way to other nodes. Here there is none, so the node's next run deletes the keys of
// those that do not come back.
func TestNodeLeavesItsKeysWhenItStops(t *testing.T) {
	inPresenceBubble(t, nil, func(t *testing.T, c *aCluster) {
		want := map[string]string{}
		for range 3 {
			k := dial(t, c.addr(0))
			for i := range 16 {
				want[k.hold(fmt.Sprintf("/presence/%d", i), "1")] = "1"
			}
			k.c.CloseRead(t.Context()) // it leaves at once when the node says so
		}
		c.awaitPresent(want)
		c.stop(0)
		if left := newest(t, c.kafka, "presence"); len(left) != len(want) {
			t.Errorf("%d of %d keys are left", len(left), len(want))
		}
		c.start(0)
		c.waitReady()
		c.presentAfter(time.Minute, nil)
	})
}

// An app must not believe that it is shown as online if Kafka will never take its key.
func TestHoldThatKafkaRefuses(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		c := presenceCluster(t, &aKafka{brokers: fake.Brokers()}, 1, nil)
		fake.ControlKey(int16(kmsg.Produce), func(req kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			res := req.ResponseKind().(*kmsg.ProduceResponse)
			for _, topic := range req.(*kmsg.ProduceRequest).Topics {
				answer := kmsg.ProduceResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
				for _, p := range topic.Partitions {
					answer.Partitions = append(answer.Partitions, kmsg.ProduceResponseTopicPartition{Partition: p.Partition, ErrorCode: kerr.TopicAuthorizationFailed.Code})
				}
				res.Topics = append(res.Topics, answer)
			}
			return res, nil, true
		})
		k := dial(t, c.addr(0))
		k.hold("/presence/anna", "1")
		k.loses("/presence/anna", "forbidden", true)
		eventually(t, "the node to give up", func() bool { return c.nodes[0].node.presenceStats() == presence.Stats{} })
	})
}

// Presence works in a topic that Kafka does not compact, but the operator is told.
func TestPresenceWithoutCompaction(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "presence", presencePartitions, nil)
		c := startCluster(t, k, 1, "presence", func(cfg *config.Config) { _ = cfg.SetPresence("presence") })
		c.awaitPresent(map[string]string{dial(t, c.addr(0)).hold("/presence/anna", "1"): "1"})
		eventually(t, "the warning", func() bool {
			all := c.nodes[0].node.warnings.OfTopics()
			return len(all) == 1 && strings.Contains(all[0].Message, "does not compact the topic of TIDEWIRE_PRESENCE")
		})
	})
}

// With Kafka's defaults the topic keeps the records of a week or more.
func TestPresenceSettingsAreChecked(t *testing.T) {
	t.Parallel()
	eachReal(t, func(t *testing.T, k *aKafka) {
		client, err := kafkaio.NewClient(kafkaio.Config{Brokers: k.brokers})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		for want, settings := range map[string]map[string]string{"": presenceSettings, "set segment.ms=3600000 and max.compaction.lag.ms=3600000 on": compacted} {
			topic := k.topic(t, 1, settings)
			var got []port.TopicWarning
			eventually(t, "the topic's settings", func() bool {
				got, err = warnings.OfPresence(t.Context(), client, topic)
				return err == nil
			})
			if (len(got) == 0) != (want == "") || !strings.Contains(fmt.Sprint(got), want) {
				t.Errorf("%v: got the warnings %v, want %q", settings, got, want)
			}
		}
	})
}

// While the setting is rolled out, some voters lack it. The others take holds, and delete the keys of a
// dead node, whoever leads.
func TestPresenceBesideAVoterWithoutIt(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "presence", presencePartitions, presenceSettings)
		k.create(t, "chat", 1, nil)
		c := startCluster(t, k, 3, "chat", func(cfg *config.Config) {
			cfg.Groups = 2
			if cfg.NodeID != "n3" {
				_ = cfg.SetPresence("presence")
			}
		})
		dial(t, c.addr(2)).refused("bad_subject", `"op":"hold","subject":"/presence/eve","data":1`)
		stays, dies := dial(t, c.addr(0)).hold("/presence/anna", "1"), dial(t, c.addr(1)).hold("/presence/ben", "2")
		c.awaitPresent(map[string]string{stays: "1", dies: "2"})
		c.kill(1)
		c.awaitPresent(map[string]string{stays: "1"})
	})
}

// Of three processes and an edge node, one is killed with kill -9, and the edge node is stopped with
// SIGSTOP. Their keys leave the topic, while those of the others stay. When the edge node continues, its
// key is back without its client's help. How long that takes is judged in virtual time, by the storm.
func TestPresenceOfKilledAndPausedProcesses(t *testing.T) {
	t.Parallel()
	eachReal(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, presencePartitions, presenceSettings)
		voters := startProcesses(t, k, topic, "TIDEWIRE_PRESENCE="+topic)
		edge := startEdge(t, voters)
		var keys []string
		for _, n := range slices.Concat(voters.List, edge.List) {
			holder := dial(t, n.Client)
			f := holder.ask(`"op":"hold","subject":"/%s/%s","data":1`, topic, n.Name)
			keys = append(keys, strings.TrimPrefix(f.Subject, "/"+topic+"/"))
			go func() { // it answers pings until the test ends
				for err := error(nil); err == nil; {
					_, _, err = holder.c.Read(t.Context())
				}
			}()
		}
		await := func(want ...string) {
			t.Helper()
			eventuallyLong(t, fmt.Sprintf("the keys to be %v", want), func() bool {
				return slices.Equal(slices.Sorted(maps.Keys(newest(t, k, topic))), slices.Sorted(slices.Values(want)))
			})
		}
		await(keys...)
		voters.Kill(2)
		edge.Freeze(0)
		await(keys[0], keys[1])
		edge.Thaw(0)
		await(keys[0], keys[1], keys[3])
	})
}

// eventuallyLong waits for what takes most of a minute even on a quiet machine.
var eventuallyLong = wait.Sparingly(3 * waitTime)
