package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// A shop is two voters and an edge node with the table orders, its mapping mine, and the topic events,
// which has no state.
type shop struct {
	t        *testing.T
	nodes    []*nodetest.Served
	producer *kafkatest.Producer
	clients  []*websocket.Conn
}

var shopSecret = []byte(strings.Repeat("k", 32))

func openShop(t *testing.T) *shop {
	brokers := kafkatest.Fake(t).Brokers()
	for topic, settings := range map[string]map[string]string{"orders": {"cleanup.policy": "compact"}, "events": nil} {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 2, 1, settings); err != nil {
			t.Fatal(err)
		}
	}
	s := &shop{t: t, producer: kafkatest.NewProducer(t, brokers)}
	s.write("orders", "old", `{"customer":42,"state":"open"}`)
	s.write("events", "old", `{}`)
	var others []*kafkatest.Record // a search must go back several times
	for i := range 3000 {
		others = append(others, &kafkatest.Record{Topic: "events", Key: fmt.Append(nil, "other", i), Value: []byte("{}")})
	}
	s.producer.Produce(others...)
	mine, err := bridge.ParseMapping("mine+state=orders:${customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	var edge config.Config
	s.nodes = nodetest.Serve(t, 2, brokers, "orders,events", func(c *config.Config) {
		c.Groups, c.Mappings, c.EdgeSecret = 1, []*bridge.Mapping{mine}, secret.Of("fedcba9876543210fedcba9876543210")
		c.Heartbeat, c.IsolationGrace = time.Hour, time.Hour // these clients answer no pings, and do not come back
		c.Auth = &jwtauth.Config{Secret: func() []byte { return shopSecret }, Claim: "tidewire", MaxLifetime: 2 * time.Hour}
		list, _ := fields.ParseList("state|note")
		c.Fields = fields.NewProjections(map[string]*fields.List{"mine": list, "events": list}, nil, nil)
		edge = *c
	})
	edge.NodeID, edge.Edge, edge.DataDir = "e1", true, t.TempDir()
	s.nodes = append(s.nodes, nodetest.Run(t, edge))
	s.nodes[2].WaitReady()
	return s
}

// write writes a record. An empty value is a deletion.
func (s *shop) write(topic, key, value string) {
	r := &kafkatest.Record{Topic: topic, Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	s.producer.Produce(r)
}

// connect connects a user with a right to a node. With a sub, it reads until that is live or refused,
// and then nothing.
func (s *shop) connect(node int, user, right, sub string) {
	s.t.Helper()
	token := tokentest.HS256(shopSecret, tokentest.Claims{
		"sub": user, "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": []string{right}},
	})
	eventually(s.t, "a session of "+user, func() bool {
		ws, _, err := websocket.Dial(s.t.Context(), "ws://"+s.nodes[node].Addr()+"/ws", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {"Bearer " + token}}})
		if err != nil {
			return false
		}
		s.t.Cleanup(func() { _ = ws.CloseNow() })
		s.clients = append(s.clients, ws)
		if ws.SetReadLimit(-1); sub != "" {
			err = ws.Write(s.t.Context(), websocket.MessageText, []byte(`{"op":"sub","id":1,`+sub+`}`))
		}
		var text []byte
		for sub != "" && err == nil && !strings.Contains(string(text), `"op":"live"`) && !strings.Contains(string(text), `"op":"error"`) {
			_, text, err = ws.Read(s.t.Context())
		}
		if err != nil || strings.Contains(string(text), `"retry_ms"`) {
			_ = ws.CloseNow()
			return false
		}
		return true
	})
}

// explain runs the command until its last line has the sentence and the report has the facts: a node
// that stalls gives up after seconds. It returns all that was printed.
func (s *shop) explain(args, sentence string, facts ...string) (out string) {
	s.t.Helper()
	vars := map[string]string{"TIDECTL_ADMIN": s.nodes[0].AdminAddr() + "," + s.nodes[2].AdminAddr()}
	defer func() { s.t.Logf("tidectl explain %s\n%s", args, out) }()
	eventually(s.t, fmt.Sprint(sentence, facts), func() bool {
		r := startCmd(s.t, vars, nil, strings.Fields("explain "+args)...)
		r.wait(s.t, exitOK)
		out = strings.TrimSpace(r.out.String())
		return strings.Contains(out[strings.LastIndexByte(out, '\n')+1:], sentence) &&
			!slices.ContainsFunc(facts, func(fact string) bool { return !strings.Contains(out, fact) })
	})
	return out
}

func TestExplainNamesWhyAnOrderIsMissing(t *testing.T) {
	t.Parallel()
	s := openShop(t)
	s.connect(1, "anna", "/mine/42/*", `"subject":"/mine/42/*","state":true`)
	s.connect(1, "ben", "/mine/42/*", `"subject":"/mine/42/*","state":true,"filter":"state=paid"`)
	s.connect(2, "cleo", "/mine/42/*", `"subject":"/mine/42/*","state":true,"filter":"customer=42"`)
	s.connect(0, "dan", "/mine/${customer}/*", `"subject":"/mine/42/*"`)
	s.connect(0, "eve", "/events/*", `"subject":"/events/*","state":true`)
	s.connect(0, "finn", "/mine/42/*", "")
	s.connect(0, "gus", "/events/*", `"subject":"/events/*"`)
	s.write("orders", "17", `{"customer":42,"state":"open","margin":"\u001b"}`)
	s.write("orders", "18", `{"customerId":42}`)
	s.write("orders", "19", `{"customer":42}`)
	s.write("orders", "19", `{"customer":43}`)
	s.write("orders", "20", `{"customer":42}`)
	s.write("orders", "20", "")
	s.write("events", "text", "\x1b[2Jnot JSON")

	s.explain("/orders/17 -user ben", "does not match the filter state=paid with which ben subscribes to /mine/42/*.",
		"topic orders, partition ", `"margin"`, "/mine/42/17, position ", `clients see {"state":"open"}`, " on n2, ", "/mine/42/* with state, filter state=paid, at ")
	res, err := http.Get("http://" + s.nodes[1].AdminAddr() + "/sessions")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if sessions, _ := io.ReadAll(res.Body); !strings.Contains(string(sessions), `"filter": "state=paid"`) {
		t.Errorf("/sessions lacks the filter: %s", sessions)
	}
	s.explain("/orders/17 -user cleo", "TIDEWIRE_FIELDS hides value.customer")
	s.explain("/orders/16 -user anna", `Kafka has no record with the key "16" in orders`)
	s.explain("/order/17", "neither in TIDEWIRE_KAFKA_TOPICS")
	s.explain("/orders/18 -user anna", `they lack value.customer; the fields of value are: "customerId"`)
	s.explain("/orders/19 -user anna", "anna subscribes to /mine/42/*, but the record's subject is /mine/43/19.")
	s.explain("/mine/42/19", "The record's subject is /mine/43/19, not /mine/42/19.")
	s.explain("/mine/42/20 -user anna", "The record was deleted at ")
	s.explain("/orders/17 -user dan", `"customer" is missing`)
	s.explain("/events/old -user eve", "to /events/* was refused with no_state")
	s.explain("/orders/17 -user finn", "subscribes to none of its subjects")
	if out := s.explain("/orders/17 -user zoe", "zoe has no session", " n1, n2; edge nodes", " e1\n"); strings.Count(out, "\nasked ") != 2 {
		t.Error("the report does not say that voters and the edge node were asked")
	}
	s.explain("/events/old -user gus", "is older than the subscription of gus")
	if out := s.explain("/events/text -user gus", "cannot be projected"); strings.Contains(out, "\x1b") {
		t.Error("a value controls the terminal")
	}
	s.explain("/orders/old -user anna", "Nothing holds the record back from anna, so look at the app: it gets it as /mine/42/old", "any edge node that was not asked")
	s.connect(0, "hana", "/mine/42/*", `"subject":"/mine/42/*"`)
	s.explain("/orders/17 -user hana", "is older than the subscription of hana")

	// Partitions have no common order, so the small record must be sent before the large ones fill the sockets.
	s.write("events", "small", `{}`)
	s.explain("/events/small -user gus", "Nothing holds the record back from gus")
	for range 40 {
		s.write("events", "large", `{"note":"`+strings.Repeat("x", 500_000)+`"}`)
	}
	s.explain("/events/large -user gus", "takes no data and is ")
	s.explain("/events/small -user gus", "app or its network takes no data")

	for _, ws := range s.clients { // or the node would wait for them
		_ = ws.CloseNow()
	}
	s.nodes[1].Stop() // the other voter is no majority
	s.write("orders", "21", `{"customer":42}`)
	if out := s.explain("/orders/21 -user anna", "but n1 has read orders/"); !strings.Contains(out, "n2 did not tell its sessions") {
		t.Error("the report does not name the node that is down")
	}
	r := startCmd(t, map[string]string{"TIDECTL_ADMIN": s.nodes[0].AdminAddr()}, nil, "explain", "/orders/*")
	if r.wait(t, exitUsage); !strings.Contains(r.err.String(), "name one record") {
		t.Error(r.err.String())
	}
}

// An edge node that did not find the record in time has not looked at its sessions. That went unsaid.
func TestExplainNamesANodeThatLacksTheRecord(t *testing.T) {
	t.Parallel()
	answering := func(report string) string {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, report) }))
		t.Cleanup(node.Close)
		return node.URL
	}
	voter := answering(`{"nodes":["n1"],"cause":"no_session","sentence":"No session."}`)
	edge := answering(`{"nodes":[],"cause":"not_found","sentence":"The search has ended."}`)
	r := startCmd(t, map[string]string{"TIDECTL_ADMIN": voter + "," + edge}, nil, "explain", "/orders/17", "-timeout", "10m")
	if r.wait(t, exitOK); !strings.Contains(r.err.String(), "not asked: "+edge+": The search has ended.") {
		t.Errorf("it printed %q and %q", r.out.String(), r.err.String())
	}
	if want := "This answer is incomplete: 1 of the admin addresses told no sessions. No session.\n"; r.out.String() != want {
		t.Errorf("it printed %q, want %q", r.out.String(), want)
	}
}

// A key has records in both partitions of a table whose only state is a mapping's. explain took the first
// that it found, where the lists take the latest, then a deletion, then that of the higher partition.
func TestExplainAgreesWithTheList(t *testing.T) {
	t.Parallel()
	brokers := kafkatest.Fake(t).Brokers()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "orders", 2, 1, nil); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	var records []*kafkatest.Record
	write := func(partition int32, age time.Duration, key string, value []byte) {
		records = append(records, &kafkatest.Record{Topic: "orders", Partition: partition, Timestamp: now.Add(-age), Key: []byte(key), Value: value})
	}
	anna, ben := []byte(`{"customer":"anna"}`), []byte(`{"customer":"ben"}`)
	write(0, time.Second, "far", anna)
	write(1, 0, "far", ben)
	for range 300 { // more than a search reads at first
		write(1, 0, "other", anna)
	}
	write(0, 0, "tied", anna)
	write(1, 0, "tied", ben)
	write(0, 0, "deleted", nil)
	write(1, 0, "deleted", ben)
	kafkatest.NewManualProducer(t, brokers).Produce(records...)
	mine, err := bridge.ParseMapping("mine+state=orders:${customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, brokers, "orders", func(c *config.Config) { c.Groups, c.Mappings = 1, []*bridge.Mapping{mine} })[0]
	s := &shop{t: t, nodes: []*nodetest.Served{n, n, n}}
	eventually(t, "the list of ben", func() bool {
		res, err := http.Get("http://" + n.Addr() + "/state?subject=/mine/ben/*")
		if err != nil {
			return false
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		list := string(body)
		return strings.Contains(list, "ben/far") && strings.Contains(list, "ben/tied") && !strings.Contains(list, "ben/deleted")
	})
	s.explain("/orders/far", "", "/mine/ben/far")
	s.explain("/orders/tied", "", "/mine/ben/tied", "partition 0 has the key at offset 1 with the same timestamp")
	s.explain("/orders/deleted", "was deleted")
}
