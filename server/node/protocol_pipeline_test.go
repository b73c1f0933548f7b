package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// pipeline sends pubs with the ids from first on, and returns the outcome of each.
func (k *talk) pipeline(first int, fields ...string) string {
	outcomes := make([]string, len(fields))
	for i, own := range fields {
		k.raw(fmt.Sprintf(`{"op":"pub","id":%d,%s}`, first+i, own))
	}
	for range fields {
		f := k.next()
		outcomes[int(f.ID)-first] = f.Op + f.Code
	}
	return strings.ReplaceAll(strings.Join(outcomes, " "), "error", "")
}

func valuesInKafka(t *testing.T, c *aCluster, topic string) (values string) {
	for _, r := range kafkatest.ReadCommitted(t, c.kafka.brokers, topic) {
		values += string(r.Value)
	}
	return values
}

// The section "Several publishes in flight".
func protocolFollows(t *testing.T, c *aCluster, topic string) {
	k := dial(t, c.addr(0))
	k.pub("/"+topic+"/k", "first", `,"text":"-"`)
	pub := func(key, text string, follows int) string {
		return fmt.Sprintf(`"subject":"/%s/%s","text":%q,"follows":%d`, topic, key, text, follows)
	}
	head := func(text string) string { return fmt.Sprintf(`"subject":"/%s/k","text":%q`, topic, text) }
	for _, step := range []struct {
		first  int
		fields []string
		want   string
	}{
		{101, []string{head("a"), pub("k", "b", 101), pub("k", "c", 102)}, "acked acked acked"},
		// The previous one may have its answer already. It must be the subject's last, and a success.
		{111, []string{pub("k", "d", 103)}, "acked"},
		{121, []string{pub("k", "X", 103), pub("other", "X", 111), pub("k", "X", 999), pub("k", "X", 124)}, "skipped skipped skipped skipped"},
		// The first is refused when it is decoded, and the third when its turn has come.
		{131, []string{head("X") + `,"ack":"no"`, pub("k", "X", 131), head("X") + `,"mid":"m","sent":1`, pub("k", "X", 133)}, "bad_request skipped late skipped"},
		{141, []string{head("e"), pub("k", "X", 141) + `,"expires":1`, pub("k", "X", 142)}, "acked expired skipped"},
		{151, []string{head("X") + `,"mid":"first"`, pub("k", "f", 151), head("X") + `,"follows":"151"`, head("X") + `,"follows":0`}, "acked acked bad_request bad_request"},
	} {
		if got := k.pipeline(step.first, step.fields...); got != step.want {
			t.Errorf("%v: %s, want %s", step.fields, got, step.want)
		}
	}
	if got := dial(t, c.addr(0)).pipeline(1, pub("k", "X", 152)); got != "skipped" {
		t.Errorf("on another connection: %s", got)
	}
	if got := valuesInKafka(t, c, topic); got != "-abcdef" {
		t.Errorf("Kafka has %s", got)
	}
}

// The section "Deadlines".
func protocolExpires(t *testing.T, c *aCluster, topic string) {
	k := dial(t, c.addr(0))
	began := time.Now().UnixMilli()
	deadline := fmt.Sprintf(`,"expires":%d`, began+5000)
	k.pub("/"+topic+"/k", "a", `,"text":"a"`+deadline)
	time.Sleep(6 * time.Second)
	pub := `"op":"pub","subject":"/` + topic + `/k"` + deadline
	retry := fmt.Sprintf(`,"sent":%d,"tried":[%d,%[2]d]`, began+4000, began)
	for _, fields := range []string{``, `,"text":"X"`, `,"text":"X","mid":"b"`, `,"text":"X","mid":"b"` + retry} {
		k.refused("expired", "%s", pub+fields)
	}
	for _, fields := range []string{``, retry} {
		if f := k.ask("%s", pub+`,"text":"X","mid":"a"`+fields); f.Op != "acked" || !f.Duplicate {
			t.Errorf("a late retry with %q has got %+v", fields, f)
		}
	}
	k.refused("bad_request", `"op":"pub","subject":"/%s/k","text":"X","expires":"soon"`, topic)
	k.pub("/"+topic+"/k", "b", `,"text":"b"`) // An expired attempt has not used up its message id.
	if got := valuesInKafka(t, c, topic); got != "ab" {
		t.Errorf("Kafka has %s", got)
	}
}

// A client cannot know of the rate limit when it sends followers, so those must not count as bad requests.
func TestRateLimitedFollowersEndNoSession(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c, topic := protocolNode(t, 1, func(cfg *config.Config) { cfg.Limits.SessionPublishes, cfg.Limits.BadRequests = 2, 5 })
		k := dial(t, c.addr(0))
		fields := []string{fmt.Sprintf(`"subject":"/%s/k","text":"a"`, topic)}
		for id := 1; id < 16; id++ {
			fields = append(fields, fmt.Sprintf(`%s,"follows":%d`, fields[0], id))
		}
		if got := k.pipeline(1, fields...); strings.Count(got, "rate_limited") < 10 {
			t.Errorf("the outcomes are %s", got)
		}
		if f := k.ask(`"op":"ping"`); f.Op != "pong" {
			t.Errorf("afterwards: %+v", f)
		}
	})
}

// A client that ignores the rate limit must not keep its session by adding `follows` to each publish.
func TestEndlessRateLimitedFollowersEndTheSession(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c, topic := protocolNode(t, 1, func(cfg *config.Config) { cfg.Limits.SessionPublishes, cfg.Limits.BadRequests = 2, 5 })
		k := dial(t, c.addr(0))
		ops := make([]string, 100)
		for i := range ops {
			ops[i] = fmt.Sprintf(`{"op":"pub","id":%d,"subject":"/%s/k","text":"a","follows":999}`, i+1, topic)
		}
		k.raw(strings.Join(ops, "\n"))
		for range ops {
			if k.next().Op == "bye" {
				return
			}
		}
		t.Error("the session has survived 100 publishes at a limit of 2")
	})
}
