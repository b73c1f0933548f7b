package node

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// lastRecord returns the newest record of a topic, with only the headers that its publisher set.
func lastRecord(t *testing.T, c *aCluster, topic string) kafkatest.Record {
	t.Helper()
	all := kafkatest.ReadCommitted(t, c.kafka.brokers, topic)
	if len(all) == 0 {
		t.Fatal("nothing was written")
	}
	r := all[len(all)-1]
	r.Headers = slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool { return strings.HasPrefix(h.Key, "tidewire-") })
	return r
}

// Kafka has each publish as the client sent it, and the answer to the client is true.
func protocolPub(t *testing.T, c *aCluster, topic string) {
	root := "/" + topic
	sub := dial(t, c.addr(0))
	sub.sub(root+"/*", "")
	sub.want("live")
	k := dial(t, c.addr(0))
	var offset int64
	for _, tc := range []struct{ fields, value string }{
		{`,"data":{"a": [1,  2]}`, `{"a": [1,  2]}`}, {`,"data":null`, `null`}, {`,"data":"s"`, `"s"`}, {`,"data":1e999`, `1e999`}, {`,"data":[1,2 ]`, `[1,2 ]`},
		{`,"text":"x\u0000\n\u00e9"`, "x\x00\né"}, {`,"text":""`, ""}, {`,"b64":"/w=="`, "\xff"}, {`,"b64":""`, ""}, {``, "<null>"},
	} {
		for _, ack := range []string{"", `,"ack":"kafka"`, `,"ack":"replicated"`} {
			f := k.pub(root+"/k", fmt.Sprint(offset), `,"headers":{"h":"v","é":""}`+ack+tc.fields)
			if f.Offset != offset || f.Partition != 0 || f.Duplicate && !k.again {
				t.Fatalf("%s%s: answered %+v", tc.fields, ack, f)
			}
			if strings.Contains(ack, "replicated") && len(f.Pos) != 3 {
				t.Errorf("%s%s: no position: %+v", tc.fields, ack, f)
			}
			m := sub.want("msg")
			if len(f.Pos) > 0 && fmt.Sprint(m.Pos) != fmt.Sprint(f.Pos) {
				t.Errorf("%s: acked at %v, came at %v", tc.fields, f.Pos, m.Pos)
			}
			r := lastRecord(t, c, topic)
			if value := string(r.Value); (r.Value == nil) != (tc.value == "<null>") || r.Value != nil && value != tc.value || string(r.Key) != "k" {
				t.Errorf("%s: in Kafka %q (null: %v)", tc.fields, value, r.Value == nil)
			}
			if len(r.Headers) != 2 || r.Headers[0].Key != "h" || string(r.Headers[0].Value) != "v" || r.Headers[1].Key != "é" {
				t.Errorf("%s: headers in Kafka %v", tc.fields, r.Headers)
			}
			offset++
		}
	}
}

func protocolPubRefused(t *testing.T, c *aCluster, topic string) {
	for _, fields := range []string{
		`"data":1,"text":"x"`, `"text":"x","b64":""`, `"data":1,"b64":""`, `"text":7`, `"text":null,"data":1`, `"b64":7`, `"b64":"%"`, `"b64":"_w"`,
		`"data":1,"headers":[]`, `"data":1,"headers":{"a":1}`, `"data":1,"headers":{"a":null}`, `"data":1,"headers":"x"`,
		`"data":1,"mid":7`, `"data":1,"mid":"` + strings.Repeat("m", 129) + `"`, `"data":1,"mid":"` + strings.Repeat("é", 65) + `"`,
		`"data":1,"ack":"all"`, `"data":1,"ack":7`, `"data":1,"ack":true`,
	} {
		k := dial(t, c.addr(0))
		k.refused("bad_request", `"op":"pub","subject":"/%s/k",%s`, topic, fields)
	}
	if n := len(kafkatest.ReadCommitted(t, c.kafka.brokers, topic)); n != 0 {
		t.Errorf("%d refused records were written", n)
	}
	dial(t, c.addr(0)).pub("/"+topic+"/k", strings.Repeat("é", 64), `,"data":1`) // 128 bytes
}

// A second publish with the same mid to the same partition is a repeat of the first, from any
// connection and any node.
func protocolMid(t *testing.T, c *aCluster, topic string) {
	sub := dial(t, c.addr(0))
	sub.sub("/"+topic+"/*", "")
	sub.want("live")
	var first *frame
	for i, ack := range []string{"kafka", "kafka", "replicated"} {
		k := dial(t, c.addr(0))
		f := k.pub("/"+topic+"/k", "one", fmt.Sprintf(`,"data":%d,"ack":"%s"`, i, ack))
		if i == 0 {
			first = f
		}
		if f.Duplicate != (i > 0) && !k.again || f.Offset != first.Offset || (ack == "replicated" && len(f.Pos) != 3) {
			t.Errorf("attempt %d: %+v", i, f)
		}
	}
	k := dial(t, c.addr(0))
	if f := k.pub("/"+topic+"/k", "two", `,"data":9`); f.Duplicate && !k.again || f.Offset != first.Offset+1 {
		t.Errorf("another mid: %+v", f)
	}
	if got := sub.want("msg").value() + sub.want("msg").value(); got != "09" {
		t.Errorf("subscribers got %s", got)
	}
}

// A value over the limit of its topic is refused as too_large, and the message names the limit.
func protocolTooLarge(t *testing.T, c *aCluster, topic string) {
	for i := range 3 { // one node is the coordinator, and two forward to it
		conn := dial(t, c.addr(i))
		refused := func() *frame {
			return conn.refused("too_large", `"op":"pub","subject":"/%s/k","text":"%s"`, topic, strings.Repeat("x", 6000))
		}
		var f *frame
		eventually(t, "the limit to be known", func() bool { // Kafka may take longer to answer than a client waits
			f = refused()
			return !strings.Contains(f.Message, "the limit is unknown")
		})
		if !strings.Contains(f.Message, "5000") || f.RetryMS != 0 {
			t.Errorf("node %d: the limit is not in %q (retry_ms %d)", i, f.Message, f.RetryMS)
		}
		conn.pub("/"+topic+"/k", fmt.Sprint(i), fmt.Sprintf(`,"text":"%s"`, strings.Repeat("x", 4000)))
	}
}

// While Kafka does not answer, a publish is refused as unavailable within a limited time, with
// retry_ms. The client may send it again.
func TestProtocolUnavailable(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 1, topic, openForPublishing(t, topic))
		conn := dial(t, c.addr(0))
		conn.sub("/"+topic+"/*", "")
		conn.want("live")
		release := make(chan struct{})
		fake.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
			select {
			case <-release:
				return nil, nil, false
			default:
				fake.KeepControl()
				return nil, fmt.Errorf("the connection breaks"), true
			}
		})
		start := time.Now()
		// On a busy machine the last attempt may reach Kafka after the node has given up. When a
		// second publish has ended too, the first one cannot arrive any more.
		for i, mid := range []string{"m", "n"} {
			f := conn.once(`"op":"pub","subject":"/%s/k","data":%d,"mid":"%s"`, topic, i+1, mid)
			if f.Code != "unavailable" || f.Message == "" || f.RetryMS <= 0 || time.Since(start) > waitTime/2 {
				t.Errorf("%s: after %v: %+v", mid, time.Since(start), f)
			}
		}
		close(release)
		conn.pub("/"+topic+"/k", "m", `,"data":1`)
		n := 0
		for _, r := range kafkatest.ReadCommitted(t, c.kafka.brokers, topic) {
			if string(r.Value) == "1" {
				n++
			}
		}
		if n != 1 {
			t.Errorf("Kafka has the publish %d times", n)
		}
	})
}

// Any bytes that are published as b64 come back unchanged.
func protocolBytesRoundTrip(t *testing.T, c *aCluster, topic string) {
	k := dial(t, c.addr(0))
	k.sub("/"+topic, "")
	k.want("live")
	var all []byte
	for i := range 256 {
		all = append(all, byte(i))
	}
	dial(t, c.addr(0)).pub("/"+topic, "m", `,"b64":"`+base64.StdEncoding.EncodeToString(all)+`"`)
	if m := k.want("msg"); string(m.B64) != string(all) {
		t.Errorf("came back as %q", m.value())
	}
}
