package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// parsePlans returns the plans in an answer, by topic, and its error.
func parsePlans(answer io.Reader) (plans map[string]bridge.MovePlan, failure string) {
	plans = map[string]bridge.MovePlan{}
	for lines := json.NewDecoder(answer); ; {
		var line admin.MembersEvent
		err := lines.Decode(&line)
		switch {
		case err != nil:
			return plans, err.Error()
		case line.Done || line.Error != "":
			return plans, line.Error
		case line.Plan != nil:
			plans[line.Plan.Topic] = *line.Plan
		}
	}
}

func (a *aNode) changeWithPlans(path string, c admin.KafkaChange) (plans map[string]bridge.MovePlan, failure string) {
	request, _ := json.Marshal(c)
	client := http.Client{Timeout: waitTime}
	res, err := client.Post("http://"+a.cfg.AdminListen+path, "application/json", bytes.NewReader(request))
	if err != nil {
		return nil, err.Error()
	}
	defer res.Body.Close()
	return parsePlans(res.Body)
}

func kafkaWithID(t *testing.T, id string, topics ...string) *aKafka {
	k := &aKafka{brokers: kafkatest.Fake(t, kfake.ClusterID(id)).Brokers()}
	for _, topic := range topics {
		k.create(t, topic, 1, nil)
	}
	return k
}

// writeToAll writes records with the same timestamps to the topic "t" of several Kafkas, as MirrorMaker copies them.
func writeToAll(t *testing.T, word string, count int, kafkas ...*aKafka) {
	time.Sleep(time.Second)
	now := time.Now()
	for _, k := range kafkas {
		var records []*kafkatest.Record
		for i := range count {
			records = append(records, &kafkatest.Record{
				Topic: "t", Key: fmt.Append(nil, word, i), Value: fmt.Appendf(nil, `"%s"`, word), Timestamp: now.Add(time.Duration(i-count) * time.Millisecond),
			})
		}
		kafkatest.NewProducer(t, k.brokers).Produce(records...)
	}
	time.Sleep(time.Second)
}

func (w *watcher) countOf(word string) int {
	return len(slices.DeleteFunc(w.texts(), func(text string) bool { return text != word }))
}

// watchUnlessOffline subscribes to the topic "t", and reconnects only while isOffline is false.
func (c *aCluster) watchUnlessOffline(isOffline *atomic.Bool) *watcher {
	return watch(c.t, "/t/*", 0, func(attempt int) string {
		for time.Sleep(200 * time.Millisecond); isOffline.Load() && c.t.Context().Err() == nil; {
			time.Sleep(200 * time.Millisecond)
		}
		return c.addr(attempt)
	})
}

// restartAllWith is step 3 of the runbook.
func (c *aCluster) restartAllWith(k *aKafka, id string) {
	for i := range c.nodes {
		c.stop(i)
	}
	for i := range c.nodes {
		c.restartWith(i, k)
	}
	eventually(c.t, "the first node to reach the Kafka", func() bool { return c.nodes[0].node.isUp() && c.nodes[0].node.kafkaGate.Report().Reached == id })
}

func oneGroup(cfg *config.Config) { cfg.Groups = 1 }

func TestPlanOfAFailoverIsWhatAppsGet(t *testing.T) {
	t.Parallel()
	for _, skips := range []bool{false, true} {
		simnet.Bubble(t, func(t *testing.T) {
			own, mirror := kafkaWithID(t, "own", "t"), kafkaWithID(t, "mirror", "t")
			writeToAll(t, "past", 30, own, mirror)
			c := startCluster(t, own, 3, "t", oneGroup)
			w := c.watchUnlessOffline(new(atomic.Bool))
			writeToAll(t, "early", 3, own, mirror)
			writeToAll(t, "backend", 10, mirror)
			writeToAll(t, "late", 4, own, mirror)
			writeToAll(t, "lost", 2, own)

			rehearsed, failure := c.nodes[1].changeWithPlans("/admin/failover", admin.KafkaChange{DryRun: true, Brokers: mirror.brokers[0], SkipSurplus: skips})
			groups, err := kadm.NewClient(mirror.client(t)).ListGroups(t.Context())
			if failure != "" || err != nil || len(groups) > 0 || c.nodes[1].node.kafkaGate.Report() != (kafkaid.Report{Binding: kafkaid.Binding{ID: "own"}, Reached: "own"}) {
				t.Fatalf("the rehearsal says %q; the mirror has the groups %v, %v; the node has %+v", failure, groups, err, c.nodes[1].node.kafkaGate.Report())
			}

			c.stop(0)
			c.emptyDisk(0)
			c.restartAllWith(mirror, "mirror")
			plans, failure := c.nodes[0].changeWithPlans("/admin/failover", admin.KafkaChange{To: "mirror", SkipSurplus: skips})
			plan := plans["t"]
			if failure != "" || plan.Lacks != 2 || plan.Surplus != 10 || plan.Duplicates != rehearsed["t"].Duplicates || (plan.Skipped == 10) != skips {
				t.Fatalf("the plan is %+v, %q; the rehearsal said %+v", plan, failure, rehearsed)
			}
			writeToAll(t, "fresh", 1, mirror)
			eventually(t, "the fresh record", func() bool { return w.countOf("fresh") == 1 })
			duplicates := w.countOf("early") + w.countOf("late") + w.countOf("past") - 7
			if duplicates != int(plan.Duplicates) || w.countOf("backend") != 10-int(plan.Skipped) {
				t.Errorf("the plan is %+v, and the subscriber has %v", plan, w.texts())
			}
		})
	}
}

func TestFailoverRefusesAMirrorThatLacksMoreThanItsLag(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, late := kafkaWithID(t, "own"), kafkaWithID(t, "late")
		for _, k := range []*aKafka{own, late} {
			k.create(t, "t", 1, map[string]string{"cleanup.policy": "compact"})
		}
		writeToAll(t, "row", 3, own)
		c := startCluster(t, own, 1, "t", oneGroup)
		w := c.watchUnlessOffline(new(atomic.Bool))
		writeToAll(t, "seen", 3, own, late)
		for _, mirror := range []struct {
			id, says string
			*aKafka
		}{
			{"late", "lacks the oldest rows", late},
			{"empty", "none of the records", kafkaWithID(t, "empty", "t")},
			{"renamed", "lacks partition 0", kafkaWithID(t, "renamed", "primary.t")},
		} {
			c.restartAllWith(mirror.aKafka, mirror.id)
			plans, failure := c.nodes[0].changeWithPlans("/admin/failover", admin.KafkaChange{To: mirror.id})
			if !strings.Contains(failure, "-force") || !strings.Contains(fmt.Sprint(plans["t"].Refusals), mirror.says) {
				t.Fatalf("%s: %+v, %q", mirror.id, plans, failure)
			}
		}
		c.restartAllWith(own, "own")
		writeToAll(t, "fresh", 1, own)
		eventually(t, "the fresh record", func() bool { return w.countOf("fresh") == 1 })
		if w.count() != 4 || w.hasGap(bridge.ReasonFailover) {
			t.Errorf("after the refusals the subscriber has %v", w.texts())
		}
	})
}

func TestClientsRetryATopicThatTheMirrorLacks(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, mirror := kafkaWithID(t, "own", "t", "commands"), kafkaWithID(t, "mirror", "smaller")
		own.create(t, "smaller", 2, nil)
		c := startCluster(t, own, 1, "t,smaller", openForPublishing(t, "t,commands"))
		c.restartAllWith(mirror, "mirror")
		plans, failure := c.nodes[0].changeWithPlans("/admin/failover", admin.KafkaChange{To: "mirror", Force: true})
		if failure != "" || len(plans["t"].Refusals) != 1 || len(plans["smaller"].Refusals) != 1 || len(plans["commands"].Warnings) != 1 {
			t.Fatalf("%+v, %q", plans, failure)
		}
		c.waitReady()
		expect := func(code string, ops ...map[string]any) {
			t.Helper()
			for _, op := range ops {
				conn, err := dialWire(t.Context(), c.addr(0))
				if err != nil {
					t.Fatal(err)
				}
				answer, err := conn.ask(t.Context(), 1, op)
				conn.close()
				if err != nil || answer.Code != code {
					t.Errorf("%v gets %+v, %v; want the code %q", op, answer, err, code)
				}
			}
		}
		ops := []map[string]any{
			{"op": "sub", "subject": "/t/*"},
			{"op": "pub", "subject": "/t/k", "data": 1, "mid": "m"},
			{"op": "pub", "subject": "/commands/k", "data": 1, "ack": "kafka"},
		}
		expect("unavailable", ops...)
		expect("unavailable", map[string]any{"op": "sub", "subject": "/smaller/*", "resume": [][]int{{0, 1, 0}, {1, 1, 0}}})
		expect("bad_subject", map[string]any{"op": "sub", "subject": "/unknown/*"})
		mirror.create(t, "t", 1, nil)
		mirror.create(t, "commands", 1, nil)
		time.Sleep(10 * time.Second)
		expect("", ops...)
	})
}

func TestDeletedTopicDoesNotStopAFailover(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, mirror := kafkaWithID(t, "own", "t", "trial"), kafkaWithID(t, "mirror", "t")
		c := startCluster(t, own, 1, "/t.*/", oneGroup)
		_, err := kadm.NewClient(own.client(t)).DeleteTopic(t.Context(), "trial")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.restartAllWith(mirror, "mirror")
		plans, failure := c.nodes[0].changeWithPlans("/admin/failover", admin.KafkaChange{To: "mirror"})
		if failure != "" || len(plans) != 1 {
			t.Errorf("%+v, %q", plans, failure)
		}
	})
}

// The first mirror has the cluster id of the first Kafka, as all do that run Kafka's image without CLUSTER_ID.
func TestPhoneThatIsOfflineDuringTwoFailoversGetsNoOldRecords(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, twin, third := kafkaWithID(t, "own", "t"), kafkaWithID(t, "own", "t"), kafkaWithID(t, "third", "t")
		writeToAll(t, "past", 30, own, twin, third)
		c := startCluster(t, own, 3, "t", oneGroup)
		var isOffline atomic.Bool
		phone, online := c.watchUnlessOffline(&isOffline), c.watchUnlessOffline(new(atomic.Bool))
		writeToAll(t, "seen", 3, own, twin, third)
		isOffline.Store(true)
		phone.cut()
		writeToAll(t, "missed", 3, own, twin, third)
		move := func(k *aKafka, id string) {
			c.restartAllWith(k, id)
			err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: id})
			if err != nil {
				t.Fatal(err)
			}
		}
		move(twin, "own")
		writeToAll(t, "drill", 1, twin, third)
		eventually(t, "the record between the failovers", func() bool { return online.countOf("drill") == 1 })
		for _, a := range c.nodes { // Only the coordinator has kept the samples, so the others must get them from it.
			plans, failure := a.changeWithPlans("/admin/failover", admin.KafkaChange{DryRun: true, Force: true, Brokers: kafkaWithID(t, "empty", "t").brokers[0]})
			if plans["t"].Lacks != 7 {
				t.Errorf("%s has read 7 records, but says of an empty mirror: %+v, %q", a.cfg.NodeID, plans, failure)
			}
		}
		for i := range c.nodes { // The samples must be on the disk before their regular save.
			c.kill(i)
		}
		move(third, "third")
		isOffline.Store(false)
		writeToAll(t, "fresh", 1, third)
		for _, w := range []*watcher{phone, online} {
			eventually(t, "the fresh record", func() bool { return w.countOf("fresh") == 1 })
			if w.countOf("past") > 0 || w.countOf("missed") < 3 || w.countOf("drill") < 1 || w.hasGap(bridge.ReasonTruncated) {
				t.Errorf("a subscriber has %v", w.texts())
			}
		}
	})
}

func TestFailoverThatCannotFinishChangesNothing(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, mirror := kafkaWithID(t, "own", "t"), kafkaWithID(t, "mirror", "t")
		c := startCluster(t, own, 3, "t", oneGroup)
		expect := func(request admin.KafkaChange, says string) {
			t.Helper()
			err := c.nodes[0].change("/admin/failover", request)
			if err == nil || !strings.Contains(err.Error(), says) || c.nodes[0].node.kafkaGate.Report().Binding.ID != "own" {
				t.Errorf("%+v: %v", request, err)
			}
		}
		expect(admin.KafkaChange{To: "mirror", Brokers: mirror.brokers[0]}, "only for -dry-run")
		expect(admin.KafkaChange{DryRun: true}, "name the mirror")
		expect(admin.KafkaChange{DryRun: true, Brokers: "kafka-b"}, "want host:port")
		expect(admin.KafkaChange{DryRun: true, To: "miror", Brokers: mirror.brokers[0]}, "its cluster id is")

		// This is what a connection does if the node's address leads to another Kafka now.
		_ = c.nodes[0].node.kafkaGate.Admit(t.Context(), "mirror")
		err := c.nodes[0].node.mover().CheckFailover(admin.KafkaChange{To: "mirror"})
		if err == nil || !strings.Contains(err.Error(), "restart") {
			t.Errorf("a node that has used the first Kafka: %v", err)
		}

		c.stop(1)
		c.stop(2)
		c.restartWith(0, mirror)
		c.nodes[0].awaitRefusal(t, "mirror")
		expect(admin.KafkaChange{To: "mirror"}, "waiting for a majority")
	})
}

func TestCheckExaminesAMirrorWithAVotersSettings(t *testing.T) {
	t.Parallel()
	cfg := startCluster(t, kafkaWithID(t, "own", "orders"), 1, "orders", oneGroup).nodes[0].cfg
	cfg.KafkaBrokers = kafkaWithID(t, "mirror", "primary.orders").brokers
	var said strings.Builder
	_, _, err := CheckKafka(t.Context(), &cfg, &said)
	if err != nil || !strings.Contains(said.String(), "topic orders") || !strings.Contains(said.String(), `its id is "mirror"`) {
		t.Errorf("%v: %s", err, &said)
	}
}
