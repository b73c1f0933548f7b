package node

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"hash/fnv"
	"io"
	"net/http"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// releasedETag is the ETag that 172e47ef gives to a body of one partition, without formats.
func releasedETag(t *testing.T, topic string, id [16]byte, body string) string {
	var records []struct{ Pos [3]uint64 }
	if err := json.Unmarshal([]byte(body), &records); err != nil || len(records) == 0 {
		t.Fatalf("%s: %v", body, err)
	}
	b := append([]byte("&native.FrameEncoder{formats:map[string]native.Format(nil)}"+topic+"\x00\x00\x00\x00\x00"), id[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(len(records)))
	for _, r := range records {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, r.Pos[1]), r.Pos[2])
	}
	h := fnv.New128a()
	h.Write(b)
	return `W/"` + hex.EncodeToString(h.Sum(nil)) + `"`
}

// A setting alone changes the body of a state, and no ETag from before matches then.
func TestETagsAndSettings(t *testing.T) {
	t.Parallel()
	mapping := func(text string) []*bridge.Mapping {
		m, _ := bridge.ParseMapping("mine+state=orders:" + text)
		return []*bridge.Mapping{m}
	}
	for name, test := range map[string]struct {
		topic  string
		change func(*config.Config)
	}{
		"mapping": {"mine", func(cfg *config.Config) { cfg.Mappings = mapping("${value.s}/${key}") }},
		"format":  {"orders", func(cfg *config.Config) { cfg.Formats = map[string]native.Format{"orders": native.FormatText} }},
		"fields":  {"mine", func(cfg *config.Config) { cfg.Fields = fieldLists(t, map[string]string{"mine": "c"}) }},
	} {
		simnet.Bubble(t, func(t *testing.T) {
			fake := kafkatest.Fake(t)
			k := &aKafka{brokers: fake.Brokers()}
			k.create(t, "orders", 1, compacted)
			c := startCluster(t, k, 1, "orders", func(cfg *config.Config) { cfg.Mappings, cfg.Formats = mapping("${value.c}/${key}"), nil })
			kafkatest.NewProducer(t, k.brokers).Produce(order("a", `{"c":7,"s":8}`))
			c.waitIngested("orders")
			client := &http.Client{Transport: simnet.Transport{}}
			get := func(has string) (status int, tag, body string) {
				req, _ := http.NewRequest("GET", "http://"+c.addr(0)+"/state?subject=/"+test.topic+"/*", nil)
				req.Header.Set("If-None-Match", has)
				resp, err := client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				text, _ := io.ReadAll(resp.Body)
				return resp.StatusCode, resp.Header.Get("ETag"), string(text)
			}
			_, tag, before := get("")
			released := releasedETag(t, test.topic, fake.TopicInfo("orders").TopicID, before)
			if test.topic == "orders" && tag != released {
				t.Errorf("the ETag is %s, and was %s in 172e47ef", tag, released)
			}
			for _, changed := range []bool{false, true} {
				if c.stop(0); changed {
					test.change(&c.nodes[0].cfg)
				}
				c.start(0)
				c.waitReady()
				status, now, body := get(tag)
				if changed && (status != http.StatusOK || body == before || now == tag) || !changed && (status != http.StatusNotModified || now != tag) {
					t.Errorf("%s changed %v: %d and %s for %s: %s", name, changed, status, now, tag, body)
				}
			}
		})
	}
}
