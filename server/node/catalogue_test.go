package node

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// A topic, and a mapped topic that is made from it, are described with the newest schema in the
// registry.
func TestTopicsAreDescribed(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, topicsAreDescribed)
}

func topicsAreDescribed(t *testing.T) {
	r := newRegistry()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic, plain := k.topic(t, 1, nil), k.topic(t, 1, nil)
	m, err := bridge.ParseMapping("mine=" + topic + ":${value.id}")
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, k, 1, topic+","+plain, func(cfg *config.Config) {
		cfg.Mappings = []*bridge.Mapping{m}
		cfg.Formats = map[string]native.Format{topic: native.FormatSchema}
		cfg.Registry = r.config()
	})
	var resp *http.Response
	var text []byte
	eventually(t, "the registry to answer in time", func() bool {
		resp, text = httpDo(t, c, http.MethodGet, "/asyncapi.json", nil, nil)
		return resp.StatusCode != http.StatusServiceUnavailable
	})
	if n := strings.Count(string(text), `"data":{"$ref":"#/components/schemas/o"}`); resp.StatusCode != 200 || n != 2 {
		t.Errorf("%d: %d topics have the schema's type, want 2: %s", resp.StatusCode, n, text)
	}
	for name, want := range map[string]string{"mine": `"root": "o"`, plain: `"root": ""`, "": `"root": ""`} {
		if resp, text := c.nodes[0].askAs(t, "/console/schema?topic="+name, nil); resp.StatusCode != 200 || !strings.Contains(text, want) {
			t.Errorf("the console's schema of %q: %d %s", name, resp.StatusCode, text)
		}
	}
	for _, name := range []string{topic, plain, "mine"} {
		if !strings.Contains(string(text), `"x-subjects":["/`+name+`/*"]`) {
			t.Errorf("%s is not described", name)
		}
	}
}
