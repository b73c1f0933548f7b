package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// This file tests the section "Holding" of docs/protocol.md.

const presencePartitions = 3

// presenceSettings are those that the manual prescribes.
var presenceSettings = map[string]string{
	"cleanup.policy": "compact", "segment.ms": "3600000", "max.compaction.lag.ms": "3600000", "delete.retention.ms": "3600000",
}

// presenceCluster starts nodes with the topics presence and chat.
func presenceCluster(t *testing.T, k *aKafka, size int, change func(*config.Config)) *aCluster {
	t.Helper()
	k.create(t, "presence", presencePartitions, presenceSettings)
	k.create(t, "chat", 1, nil)
	return startCluster(t, k, size, "chat", func(cfg *config.Config) {
		cfg.Groups, cfg.PublishTopics = 2, cfg.Topics
		if change != nil {
			change(cfg)
		}
		if err := cfg.SetPresence("presence"); err != nil {
			t.Fatal(err)
		}
	})
}

// inPresenceBubble runs a test with one such node, in virtual time.
func inPresenceBubble(t *testing.T, change func(*config.Config), test func(*testing.T, *aCluster)) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		test(t, presenceCluster(t, &aKafka{brokers: kafkatest.Fake(t).Brokers()}, 1, change))
	})
}

// hold holds a subject, and returns the key that the connection has got.
func (k *talk) hold(subject, data string) string {
	k.t.Helper()
	f := k.ask(`"op":"hold","subject":%s,"data":%s`, quoted(subject), data)
	if f.Op != "held" {
		k.t.Fatalf("hold %s: answered %+v", subject, f)
	}
	return strings.TrimPrefix(f.Subject, "/presence/")
}

// awaitPresent waits until the first node's state of the topic has exactly these keys and values.
func (c *aCluster) awaitPresent(want map[string]string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("the keys to be %v", want), func() bool {
		got, err := presentOn(c.t.Context(), c.nodes[0], presencePartitions)
		return err == nil && maps.Equal(got, want)
	})
}

// presentOn returns the keys and values that a list on a node has now.
func presentOn(ctx context.Context, a *aNode, partitions int) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	present := map[string]string{}
	for p := range int32(partitions) {
		query := bridge.StateQuery{TP: bridge.TopicPartition{Topic: "presence", Partition: p}, Prefix: true, Most: 1 << 20}
		state, err := a.node.bridge.State(ctx, query)
		if err != nil {
			return nil, err
		}
		if err := state.Read(ctx, nil, func(run bridge.Replayed) error {
			for _, r := range run.Records {
				present[string(r.Key)] = string(r.Value)
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return present, nil
}

func TestProtocolHold(t *testing.T) {
	inPresenceBubble(t, nil, func(t *testing.T, c *aCluster) {
		anna, other := dial(t, c.addr(0)), dial(t, c.addr(0))
		first := anna.hold("/presence/1/anna", `{"viewing":7}`)
		second := other.hold("/presence/1/anna", `null`)
		if !regexp.MustCompile(`^1/anna/[0-9a-f]{16}\.[0-9a-z]+$`).MatchString(first) || first == second {
			t.Fatalf("two connections have got the keys %s and %s", first, second)
		}
		c.awaitPresent(map[string]string{first: `{"viewing":7}`, second: `null`})

		if again := anna.hold("/presence/1/anna", `{"viewing":8}`); again != first {
			t.Errorf("a second hold has got the key %s, the first %s", again, first)
		}
		c.awaitPresent(map[string]string{first: `{"viewing":8}`, second: `null`})

		for range 2 {
			if f := anna.ask(`"op":"hold","subject":"/presence/1/anna"`); f.Op != "held" || f.Subject != "" {
				t.Errorf("letting go was answered with %+v", f)
			}
		}
		c.awaitPresent(map[string]string{second: `null`})

		_ = other.c.CloseNow()
		c.awaitPresent(nil)
		if repaired := c.nodes[0].node.presenceStats().Repaired; repaired != 0 {
			t.Errorf("%d keys were right only after a repair", repaired)
		}
	})
}

func TestProtocolHoldRefusals(t *testing.T) {
	inPresenceBubble(t, nil, func(t *testing.T, c *aCluster) {
		k := dial(t, c.addr(0))
		for _, subject := range []string{"/presence", "/presence/*", "/presence/1/*", "/chat/1", "/unknown/1"} {
			k.refused("bad_subject", `"op":"hold","subject":%q,"data":1`, subject)
		}
		k.refused("bad_request", `"op":"hold","subject":"/presence/1","data":1,"text":"1"`)
		k.refused("too_large", `"op":"hold","subject":"/presence/1","text":%q`, strings.Repeat("x", 1025))
		k.refused("too_large", `"op":"hold","subject":"/presence/%s","data":1`, strings.Repeat("x", 513))

		want := map[string]string{}
		largest := quoted(strings.Repeat("x", 1022))
		for i := range 16 {
			want[k.hold(fmt.Sprintf("/presence/%0512d", i), largest)] = largest
		}
		if f := k.refused("limit", `"op":"hold","subject":"/presence/17","data":1`); f.RetryMS != 0 {
			t.Errorf("the seventeenth subject may be tried again after %d ms", f.RetryMS)
		}
		want[k.hold(fmt.Sprintf("/presence/%0512d", 0), "1")] = "1"

		k.refused("bad_subject", `"op":"pub","subject":"/presence/1","data":1`)
		res, err := (&http.Client{Transport: simnet.Transport{}}).Post("http://"+c.addr(0)+"/publish?subject=/presence/1", "application/json", strings.NewReader("1"))
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if res.StatusCode != http.StatusNotFound {
			t.Errorf("a publish over HTTP got the status %d", res.StatusCode)
		}
		c.awaitPresent(want)
	})
}
