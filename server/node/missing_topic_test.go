package node

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

func withMappingsOf(t *testing.T, source string, cfg *config.Config) {
	for _, text := range []string{"mine+state=%s:${user}/${key}", "sorted+state=%s:${user}/${n[asc]}/${key}"} {
		m, err := bridge.ParseMapping(fmt.Sprintf(text, source))
		if err != nil {
			t.Fatal(err)
		}
		cfg.Mappings = append(cfg.Mappings, m)
	}
}

// createWithRows creates a compacted topic, and writes the keys k0 to k5 at once.
func createWithRows(t *testing.T, k *aKafka, topic string) {
	k.create(t, topic, 3, map[string]string{"cleanup.policy": "compact"})
	var records []*kafkatest.Record
	for i := range 6 {
		records = append(records, &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i), Value: fmt.Appendf(nil, `{"user":"anna","n":%d}`, i)})
	}
	kafkatest.NewProducer(t, k.brokers).Produce(records...)
}

// wantRows reads until it has `live` and as many records as want has digits. These are the last characters of their keys.
func wantRows(t *testing.T, what, want string, next func() *frame) {
	t.Helper()
	var got []byte
	for isLive := false; !isLive || len(got) < len(want); {
		switch f := next(); f.Op {
		case "msg":
			got = append(got, f.Subject[len(f.Subject)-1])
		case "live":
			isLive = true
		case "at", "subbed", "stale", "fresh":
		default:
			t.Fatalf("%s: %+v", what, f)
		}
	}
	slices.Sort(got)
	if string(got) != want {
		t.Errorf("%s: the keys %s, want %s", what, got, want)
	}
}

func TestSubscribersGetTheFirstRecordsOfALaterTopic(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		other := k.topic(t, 1, nil)
		named, matched := other+"-named", other+"-matched"
		c := startCluster(t, k, 3, other+","+named+",/"+other+"-m.*/", func(cfg *config.Config) {
			withEdges(cfg)
			withMappingsOf(t, named, cfg)
			cfg.Centrifuge = true
		})
		c.addEdge("e1")
		var checks []func()
		for _, addr := range []string{c.addr(0), c.addr(3)} {
			for _, tc := range []struct{ subject, options, want string }{
				{"/" + named + "/*", "", "012345"},
				{"/" + named + "/k1", "", "1"},
				{"/" + named + "/k2", `,"state":true`, "2"},
				{"/" + matched + "/*", `,"state":true`, "012345"},
				{"/" + matched + "/*", `,"filter":"n>3"`, "45"},
				{"/" + matched + "/*", `,"resume":[[0,0,0]]`, "012345"},
				{"/mine/anna/*", "", "012345"},
				{"/mine/anna/*", `,"state":true`, "012345"},
			} {
				ws := dial(t, addr)
				ws.sub(tc.subject, tc.options)
				checks = append(checks, func() { wantRows(t, tc.subject+tc.options, tc.want, ws.next) })
			}
			for _, state := range []string{"false", "true"} {
				query := url.Values{"subject": {"/" + named + "/*"}, "state": {state}}
				stream := openStream(t, addr, "", query)
				stream.next()
				firstID := stream.lastID
				checks = append(checks, func() {
					next := func() *frame { _, f := stream.next(); return f }
					wantRows(t, "event stream", "012345", next)
					stream = openStream(t, addr, stream.lastID, query)
					wantRows(t, "event stream from its last id", "", next)
					stream = openStream(t, addr, firstID, query)
					wantRows(t, "event stream from its first id", "012345", next)
				})
			}
			for key, want := range map[string]int{"*": 6, "k1": 1, "k2": 1} {
				sdk := watchSDK(t, "/"+named+"/"+key, func(int) string { return addr })
				checks = append(checks, func() {
					eventually(t, "the SDK's records of "+key, func() bool {
						sdk.mu.Lock()
						defer sdk.mu.Unlock()
						return len(sdk.records) == want
					})
				})
			}
		}
		checks = append(checks,
			subscribeForRows(t, c, "/"+named+"/*", tidewire.SubOptions{}),
			subscribeForRows(t, c, "/"+named+"/*", tidewire.SubOptions{State: true, Limit: 6}),
			subscribeForRows(t, c, "/sorted/anna/*", tidewire.SubOptions{State: true}))
		createWithRows(t, k, named)
		createWithRows(t, k, matched)
		for _, check := range checks {
			check()
		}
	})
}

// subscribeForRows subscribes with the Go client. The function that it returns waits for all keys of createWithRows.
func subscribeForRows(t *testing.T, c *aCluster, subject string, options tidewire.SubOptions) func() {
	client, err := tidewire.New(tidewire.Config{Nodes: []string{c.addr(1)}, HTTPClient: http.DefaultClient})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	t.Cleanup(cancel)
	done := make(chan error, 1)
	subscribed := c.nodes[1].node.edge.Stats().Subscriptions
	go func() { // With State, Subscribe returns only when the state is complete.
		sub, err := client.Subscribe(ctx, subject, options)
		for seen := map[string]bool{}; err == nil && len(seen) < 6; {
			var item any
			item, err = sub.Next(ctx)
			record, ok := item.(*tidewire.Record)
			if ok {
				seen[record.Subject] = true
			}
		}
		done <- err
	}()
	eventually(t, "the subscription", func() bool { return c.nodes[1].node.edge.Stats().Subscriptions > subscribed })
	return func() {
		err := <-done
		if err != nil {
			t.Errorf("%s with %+v: %v", subject, options, err)
		}
	}
}

func TestAnswersAboutAMissingTopic(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 1, "rows,/log.*/", func(cfg *config.Config) {
			openForPublishing(t, "rows,commands")(cfg)
			withMappingsOf(t, "rows", cfg)
			cfg.CacheTTL = time.Second
		})
		const missing = "Kafka does not have this topic yet"
		ws := dial(t, c.addr(0))
		for op, code := range map[string]string{
			`"op":"pub","subject":"/commands/k","data":1`:       "unavailable",
			`"op":"sub","subject":"/rows/*","resume":[[0,7,1]]`: "unavailable",
			`"op":"sub","subject":"/commands/*"`:                "bad_subject",
			`"op":"sub","subject":"/other/*"`:                   "bad_subject",
			`"op":"pub","subject":"/logs/k","data":1`:           "bad_subject",
			`"op":"pub","subject":"/mine/k","data":1`:           "bad_subject",
		} {
			f := ws.once("%s", op)
			if f.Code != code || (code == "unavailable") != (f.RetryMS > 0 && strings.Contains(f.Message, missing)) {
				t.Errorf("%s: %+v", op, f)
			}
		}
		for _, path := range []string{"/history", "/state"} {
			status, body := getAs(t, c.addr(0), "anna", path+"?subject=/mine/anna/*")
			if status != http.StatusServiceUnavailable || !strings.Contains(body, missing) || strings.Contains(body, "rows") {
				t.Errorf("%s: %d %s", path, status, body)
			}
		}
		ws.raw(`{"op":"sub","subject":"/logs/*","state":true}`)
		answer := string(ws.bytes())
		if !strings.Contains(answer, `"at":[[0,0,0]]`) || !strings.Contains(answer, `"warnings":["`+missing) {
			t.Errorf("the answer is %s", answer)
		}
		timed := dial(t, c.addr(0))
		timed.raw(`{"op":"sub","subject":"/logs/*","since":"1h"}`)
		answer = string(timed.bytes())
		if !strings.Contains(answer, `"since":`) {
			t.Errorf("clients would take this for the answer of an older node: %s", answer)
		}
		k.create(t, "logs", 1, nil)
		ws.want("unsubbed")
		ws.refused("no_state", `"op":"sub","subject":"/logs/*","state":true`)

		// A client that has left while it waited comes back after the first records have left the cache.
		createWithRows(t, k, "rows")
		time.Sleep(2 * time.Minute)
		ws = dial(t, c.addr(0))
		ws.sub("/rows/*", `,"resume":[[0,0,0]]`)
		wantRows(t, "a late resume", "012345", ws.next)
	})
}

// Voters that start after a topic was created take it for an old one, and begin at its end.
func TestSkippedFirstRecordsOfALaterTopicAreAGap(t *testing.T) {
	t.Parallel()
	for _, voters := range []int{1, 3} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) { testSkippedFirstRecords(t, voters) })
	}
}

func testSkippedFirstRecords(t *testing.T, voters int) {
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, voters, "rows", func(cfg *config.Config) {
			withEdges(cfg)
			withMappingsOf(t, "rows", cfg)
			cfg.IsolationGrace = time.Hour
			asOwnPeer(cfg)
		})
		c.addEdge("e1")
		ws, list := dial(t, c.addr(voters)), dial(t, c.addr(voters))
		ws.sub("/rows/*", "")
		list.sub("/rows/*", `,"state":true`)
		stream := openStream(t, c.addr(voters), "", url.Values{"subject": {"/mine/anna/*"}})
		stream.next()
		for i := range voters {
			c.kill(i)
		}
		createWithRows(t, k, "rows")
		for i := range voters {
			c.start(i)
		}
		c.waitReady()
		readers := map[string]func() *frame{"WebSocket": ws.next, "event stream": func() *frame { _, f := stream.next(); return f }}
		for name, next := range readers {
			f := next()
			if f.Op != "gap" || f.Reason != "start" || len(f.At) != 3 {
				t.Fatalf("%s: %+v", name, f)
			}
		}
		wantRows(t, "list", "012345", list.next)
		resumed := dial(t, c.addr(voters)).sub("/rows/*", `,"resume":[[0,0,0]]`)
		if resumed.Gap != "start" {
			t.Errorf("resume: %+v", resumed)
		}
		kafkatest.NewProducer(t, k.brokers).Produce(&kafkatest.Record{Topic: "rows", Key: []byte("k6"), Value: []byte(`{"user":"anna","n":6}`)})
		for name, next := range readers {
			wantRows(t, name, "6", next)
		}
	})
}
