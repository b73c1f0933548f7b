package node

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// aRegistry answers as schema registries do, if the password is right. It has no socket, so that its
// tests can run in virtual time: a partition waits only two seconds for it.
type aRegistry struct {
	http.Handler
	asked atomic.Int64
	away  atomic.Bool
}

func (r *aRegistry) RoundTrip(q *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r.ServeHTTP(w, q)
	return w.Result(), nil
}

func (r *aRegistry) config() *schema.RegistryConfig {
	return &schema.RegistryConfig{URLs: []string{"http://registry"}, Username: "key", Password: secret.Of("s3cret"), Transport: r}
}

func newRegistry() *aRegistry {
	r := new(aRegistry)
	answers := map[string]any{
		"/schemas/ids/1": map[string]any{"schema": `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"state","type":"State"}]}`,
			"references": []any{map[string]any{"name": "State", "subject": "states", "version": 3}}},
		"/subjects/states/versions/3": map[string]any{"subject": "states", "version": 3, "id": 9, "schema": `{"type":"enum","name":"State","symbols":["NEW","PAID"]}`},
		"/schemas/ids/2":              map[string]any{"schemaType": "PROTOBUF", "schema": `syntax = "proto3"; message Order { int64 id = 1; }`},
		"/schemas/ids/3":              map[string]any{"schemaType": "JSON", "schema": `{}`},
		"/schemas/ids/4":              map[string]any{"schema": `{"type":"record","name":"o","fields":[{"name":"id","type":"long"}]}`},
		"/schemas/ids/6":              map[string]any{"schema": `"string"`},
	}
	r.Handler = http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if !strings.HasPrefix(q.URL.Path, "/associations/") { // One of these precedes each request for a schema.
			r.asked.Add(1)
		}
		w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
		answer, ok := answers[q.URL.Path]
		if strings.HasSuffix(q.URL.Path, "-key/versions/latest") {
			answer, ok = map[string]any{"subject": "x", "version": 1, "id": 6, "schema": `"string"`}, true
		}
		if strings.HasSuffix(q.URL.Path, "-value/versions/latest") {
			answer, ok = map[string]any{"subject": "x", "version": 1, "id": 4, "schema": `{"type":"record","name":"o","fields":[{"name":"id","type":"long"}]}`}, true
		}
		switch user, password, _ := q.BasicAuth(); {
		case r.away.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case user != "key" || password != "s3cret":
			w.WriteHeader(http.StatusUnauthorized)
		case !ok:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"error_code":40403,"message":"Schema not found"}`)
		default:
			_ = json.NewEncoder(w).Encode(answer)
		}
	})
	return r
}

func written(id uint32, value ...byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, id), value...)
}

// Clients of all nodes get values as JSON if their schema is in Avro, Protobuf or JSON Schema, and
// other values unchanged. That also works from the cache, and after a restart without the registry.
func TestTopicWithSchemas(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, topicWithSchemas)
}

func topicWithSchemas(t *testing.T) {
	r := newRegistry()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	open := openForPublishing(t, topic)
	c := startCluster(t, k, 3, topic, func(cfg *config.Config) {
		open(cfg)
		cfg.Formats, cfg.SchemaKeys = map[string]native.Format{topic: native.FormatSchema}, map[string]bool{topic: true}
		cfg.Registry = r.config()
	})
	subscribe := func(i int, from string) *talk {
		conn := dial(t, c.addr(i))
		conn.sub("/"+topic+"/*", from)
		return conn
	}
	conns := []*talk{subscribe(0, ""), subscribe(1, ""), subscribe(2, "")}
	for _, conn := range conns {
		conn.want("live")
	}
	p := kafkatest.NewProducer(t, k.brokers)
	want := []string{`"data":{"id":7,"state":"PAID"}`, `"data":{"id":"7"}`, `"data":{"a":[1]}`, `"b64":"AAAAAAUB"`, `"data":{"plain":1}`, `"null":true`}
	for _, value := range [][]byte{written(1, 14, 2), written(2, 0, 8, 7), written(3, []byte(`{"a":[1]}`)...), written(5, 1), []byte(`{"plain":1}`), nil} {
		p.Produce(&kafkatest.Record{Topic: topic, Key: []byte("k"), Value: value})
	}
	all := func(conn *talk) {
		t.Helper()
		for _, w := range want {
			if b := conn.bytes(); !strings.Contains(string(b), w) {
				t.Errorf("%s, want %s", b, w)
			}
		}
	}
	for _, conn := range conns {
		all(conn)
	}
	if n := r.asked.Load(); n >= 15 { // the coordinator needs 12, most of them for the id that is missing
		t.Errorf("%d requests to the registry: nodes other than the coordinator ask it too", n)
	}
	// A publish is encoded with the topic's newest schemas, and so is its key.
	for value, status := range map[string]int{`{"id":8}`: 200, `{"id":"x"}`: 400, `{"id":8,"more":1}`: 400} {
		if resp, body := httpDo(t, c, http.MethodPost, "/publish/"+topic+"/k", strings.NewReader(value), nil); resp.StatusCode != status {
			t.Errorf("%s: %d %s", value, resp.StatusCode, body)
		}
	}
	want = append(want, `"data":{"id":8}`)
	for _, conn := range conns {
		if b := conn.bytes(); !strings.Contains(string(b), want[len(want)-1]) {
			t.Errorf("%s", b)
		}
	}
	if last := kafkatest.ReadCommitted(t, k.brokers, topic); string(last[len(last)-1].Key) != string(written(6, 2, 'k')) {
		t.Errorf("%q", last[len(last)-1].Key)
	}
	r.away.Store(true)
	c.stop(2)
	c.start(2)
	c.waitReady()
	resp, err := (&http.Client{Transport: simnet.Transport{}}).Get("http://" + c.addr(2) + "/history/" + topic + "/k?limit=10")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	history, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range want {
		if !strings.Contains(string(history), w) {
			t.Errorf("after a restart: %s is not in %s", w, history)
		}
	}
}

// A client whose token allows the records of one customer gets only those: live, from the cache and
// from Kafka.
func TestTokenForOneCustomersRecords(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		orders := k.topic(t, 2, nil)
		m, err := bridge.ParseMapping("mine=" + orders + ":${value.customer}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, k, 2, orders, func(cfg *config.Config) {
			cfg.Mappings, cfg.CacheBytes = []*bridge.Mapping{m}, 1<<20
			cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(longSecret) }, Claim: "tidewire", MaxLifetime: time.Hour}
		})
		token := tokentest.HS256(longSecret, tokentest.Claims{
			"sub": "42", "exp": time.Now().Add(50 * time.Minute).Unix(), "tidewire": map[string]any{"sub": []string{"/mine/${sub}/*"}},
		})
		dial := func() *talk {
			conn, _ := dialRaw(t, c.addr(0), &websocket.DialOptions{Subprotocols: []string{"tidewire.v1.json"}, HTTPHeader: http.Header{"Authorization": {"Bearer " + token}}})
			return conn
		}
		conn := dial()
		begin, err := json.Marshal(conn.sub("/mine/42/*", "").At)
		if err != nil {
			t.Fatal(err)
		}
		conn.want("live")
		p := kafkatest.NewProducer(t, k.brokers)
		for i := range 20 {
			customer := 41 + i%3
			p.Produce(&kafkatest.Record{Topic: orders, Key: fmt.Appendf(nil, "o%d", i), Value: fmt.Appendf(nil, `{"customer":%d,"n":%d}`, customer, i)})
		}
		mine := func(conn *talk) {
			t.Helper()
			var got []string
			for range 7 {
				got = append(got, conn.want("msg").Subject)
			}
			slices.Sort(got)
			if want := []string{"/mine/42/o1", "/mine/42/o10", "/mine/42/o13", "/mine/42/o16", "/mine/42/o19", "/mine/42/o4", "/mine/42/o7"}; !slices.Equal(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
		}
		mine(conn)
		for path, status := range map[string]int{
			"/history/mine/42/*?limit=100": 200, "/history/mine/41/*": 403, "/history/mine/*": 403, "/history/" + orders + "/*": 403, "/history/mine/4*": 403,
		} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.addr(0)+path, nil) // the other node may be behind
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", "Bearer "+token)
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || resp.StatusCode != status || status == 200 && strings.Count(string(body), "/mine/42/") != 7 || strings.Contains(string(body), `"customer":41`) {
				t.Errorf("%s: %d %s %v", path, resp.StatusCode, body, err)
			}
		}
		for i := range 60 { // more than the cache holds
			p.Produce(&kafkatest.Record{Topic: orders, Key: fmt.Appendf(nil, "o%d", i), Value: fmt.Appendf(nil, `{"customer":41,"n":"%0100000d"}`, i)})
		}
		eventually(t, "the records to leave the cache", func() bool {
			for i := range int32(2) {
				if l, ok := c.nodes[0].node.store.Lookup("mine", i); !ok || !forgot(l, `"customer":42`) {
					return false
				}
			}
			return true
		})
		conn = dial()
		conn.sub("/mine/42/*", `,"resume":`+string(begin))
		mine(conn)
		conn.want("live")
	})
}
