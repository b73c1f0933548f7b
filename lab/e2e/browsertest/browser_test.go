package browsertest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The demo's page, the console and event streams work in a real browser. One demo serves all
// scenarios.
func TestBrowser(t *testing.T) {
	d := startDemo(t)
	t.Run("page", func(t *testing.T) { d.run(t, "live", nil) })
	t.Run("accessibility", func(t *testing.T) { d.run(t, "accessible", nil) })
	t.Run("orders", func(t *testing.T) {
		d.produce(t, &kgo.Record{Topic: "orders", Key: []byte("chloe/101"), Value: []byte(`{"item":"tea","total":1,"state":"sent"}`)},
			&kgo.Record{Topic: "orders", Key: []byte("chloe/104"), Value: []byte(`{"item":"cup","total":2,"state":"new"}`)})
		d.run(t, "orders", nil)
	})
	t.Run("node crashed", func(t *testing.T) { d.run(t, "stop", map[string]any{"update": *update}) })
	t.Run("EventSource", func(t *testing.T) { d.run(t, "eventsource", map[string]any{"clients": d.Clients}) })
	t.Run("EventSource behind a service worker", func(t *testing.T) { d.run(t, "passedon", map[string]any{"clients": d.Clients}) })
	t.Run("React example with ten widgets", func(t *testing.T) {
		d.run(t, "widgets", map[string]any{"clients": d.Clients, "serve": builtExamples(t)})
	})
	t.Run("reload", func(t *testing.T) { d.run(t, "reload", nil) })
	t.Run("unsent messages", func(t *testing.T) { d.run(t, "unsent", nil) })
	t.Run("publishes of a page that is left", func(t *testing.T) { d.run(t, "leaving", nil) })
	t.Run("all nodes crashed", func(t *testing.T) { d.run(t, "majority", nil) })
	t.Run("two nodes crashed", func(t *testing.T) { d.run(t, "twocrashed", nil) })
	t.Run("offline in the developer tools", func(t *testing.T) { d.run(t, "offlineheader", nil) })
	t.Run("offline", func(t *testing.T) { d.run(t, "offline", nil) })
	t.Run("scrolling back", func(t *testing.T) {
		var records []*kgo.Record
		for i := 1; i <= 70; i++ {
			records = append(records, &kgo.Record{Topic: "chat", Key: []byte("general"), Value: fmt.Appendf(nil, `{"from":"anna","text":"old %d."}`, i)})
		}
		d.produce(t, records...)
		d.run(t, "scrollback", nil)
	})
	t.Run("odd records", func(t *testing.T) {
		const noText = `{"toString":1,"valueOf":1}`
		odd := []string{`{"from":{"toString":1},"text":"hi"}`, `{"from":"ben","text":{"a":1}}`, `{"text":null}`, `null`}
		values := append([]string{`{"from":"anna","text":"before"}`}, odd...)
		for i := 1; i <= 25; i++ {
			values = append(values, fmt.Sprintf(`{"from":"anna","text":"later %d"}`, i))
		}
		order := fmt.Appendf(nil, `{"item":%s,"total":%[1]s,"state":%[1]s}`, noText)
		records := []*kgo.Record{{Topic: "orders", Key: []byte("chloe/107"), Value: order}}
		for _, value := range values {
			records = append(records, &kgo.Record{Topic: "chat", Key: []byte("general"), Value: []byte(value)})
		}
		d.produce(t, records...)
		d.run(t, "oddrecords", map[string]any{"odd": odd})
	})
	t.Run("console under load", func(t *testing.T) {
		const subscribers = 100
		subscribe(t, d.Clients[0], "/prices/*", subscribers)
		stalled := stall(t, d.Clients[0], "/chat/stalled")
		// This is more than the kernel's buffers between the node and the client hold.
		big := []byte(strings.Repeat("x", 500_000))
		for range 24 {
			d.produce(t, &kgo.Record{Topic: "chat", Key: []byte("stalled"), Value: big})
		}
		d.run(t, "console", map[string]any{"subscribers": subscribers, "stalled": stalled})
	})
	t.Run("console with state", func(t *testing.T) {
		for _, r := range [][2]string{{"kept", "1"}, {"deleted", "2"}, {"kept", "3"}, {"deleted"}, {"other", "4"}} {
			order := &kgo.Record{Topic: "orders", Key: []byte("console/" + r[0])}
			if r[1] != "" {
				order.Value = []byte(`{"item":"tea","total":` + r[1] + `,"state":"new"}`)
			}
			d.produce(t, order)
		}
		d.run(t, "consolestate", nil)
	})
	t.Run("console of a node that crashes", func(t *testing.T) { d.run(t, "silent", map[string]any{"consoles": d.Admin}) })
	t.Run("console with faked answers", func(t *testing.T) { d.run(t, "consolefaked", nil) })
	t.Run("counters of nodes old and new", func(t *testing.T) { d.run(t, "counters", nil) })
	t.Run("hostile data", func(t *testing.T) {
		var records, quotes []*kgo.Record
		for _, h := range hostile {
			value, err := json.Marshal(map[string]any{"from": h, "text": h})
			if err != nil {
				t.Fatal(err)
			}
			quote, err := json.Marshal(map[string]any{"symbol": h, "bid": 1, "ask": 1, "n": 1})
			if err != nil {
				t.Fatal(err)
			}
			headers := []kgo.RecordHeader{{Key: h, Value: []byte(h)}, {Key: "chat-line", Value: []byte(h)}}
			records = append(records,
				&kgo.Record{Topic: "chat", Key: []byte(h), Value: value, Headers: headers},
				&kgo.Record{Topic: "chat", Value: value, Headers: headers},
				&kgo.Record{Topic: "chat", Key: []byte("general"), Value: value, Headers: headers},
				// The same with bytes that are not UTF-8, in the key, the header and the value.
				&kgo.Record{Topic: "chat", Key: []byte(h + "\xff\xed\xa0\x80"), Value: []byte(h + "\xff\xed\xa0\x80"), Headers: []kgo.RecordHeader{{Key: h + "\xff", Value: []byte(h + "\xff")}}})
			quotes = append(quotes, &kgo.Record{Topic: "prices", Key: []byte(h), Value: quote})
			subscribe(t, d.Clients[0], "/chat/"+subjectText(h), 1)
		}
		d.produce(t, records...)
		// The page shows only prices that come after it was opened, so the test keeps writing them.
		ctx, cancel := context.WithCancel(t.Context())
		var producer sync.WaitGroup
		defer func() { cancel(); producer.Wait() }()
		producer.Go(func() { d.keepProducing(ctx, t, quotes) })
		d.run(t, "hostile", map[string]any{"hostile": hostile})
	})
}

// hostile has keys, values and names that would run a script or break a page if the page did not
// treat them as text. The first is also put into faked answers.
var hostile = []string{
	`"><img src=x onerror=window.pwned=1><script>window.pwned=1</script>'`,
	`<img src=x onerror="window.pwned=1">`,
	`<svg onload=window.pwned=1><style>*{display:none}</style>`,
	`</textarea></bdi></li><iframe srcdoc="<script>parent.pwned=1</script>">`,
	`javascript:window.pwned=1`,
	"\u202e\u2066right to left\u200f and \u0001control\u0000",
	strings.Repeat("W", 5000),
	`__proto__`, `constructor`,
	"two\nlines\r\rdata: {\"op\":\"bye\"}\n\nid: 1", "\u2028\u2029\x1b[31mred\x1b[0m\a", `</script><script>window.pwned=1</script>`, `"},{"op":"bye","x":"`,
	`${window.pwned=1}{{constructor.constructor('window.pwned=1')()}}`,
}

// subjectText escapes a key for use in a subject.
func subjectText(key string) string {
	return strings.NewReplacer("%", "%25", "\x00", "%00", "\x01", "%01", "\n", "%0A", "\r", "%0D", "\x1b", "%1B", "\a", "%07").Replace(key)
}
