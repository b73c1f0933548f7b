package phonetest

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const (
	secret     = "of the tokens in the tests of phones"
	storeBytes = 50 << 20
)

// A world is a Kafka and three nodes with TLS and tokens. Days are short in it: the nodes cache
// records for two seconds.
type world struct {
	kafka  *kafkatest.Cluster
	nodes  []*nodetest.Node
	ca     string // a file
	client *http.Client
}

var topics = []string{"orders", "busy", "chat", "compacted", "brief"}

func newWorld(t *testing.T) *world {
	w := &world{kafka: kafkatest.Start(t, kafkatest.Options{}), ca: filepath.Join(t.TempDir(), "ca.pem")}
	w.kafka.CreateTopic("orders", 6, nil)
	w.kafka.CreateTopic("busy", 6, nil)
	w.kafka.CreateTopic("chat", 1, nil)
	w.kafka.CreateTopic("compacted", 2, map[string]string{"cleanup.policy": "compact", "segment.ms": "500",
		"delete.retention.ms": "100", "min.cleanable.dirty.ratio": "0"})
	w.kafka.CreateTopic("brief", 1, map[string]string{"cleanup.policy": "compact,delete", "segment.ms": "600000"})
	ca := certtest.NewCA(t)
	certtest.WriteFile(t, w.ca, ca.PEM)
	cert, key := ca.Write(t, t.TempDir(), 2)
	w.nodes = nodetest.Start(t, 3, w.kafka.Brokers(), strings.Join(topics, ","), "TIDEWIRE_STATE=orders,busy", "TIDEWIRE_CACHE_TTL=2s",
		"TIDEWIRE_TLS_CERT="+cert, "TIDEWIRE_TLS_KEY="+key, "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret)
	w.client = &http.Client{Timeout: waitTime, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, MaxIdleConnsPerHost: 32}}
	t.Cleanup(w.client.CloseIdleConnections)
	return w
}

// token returns one of a user who may read and write these topics.
func token(user string, life time.Duration, topics ...string) string {
	return limitedToken(user, life, object{}, topics)
}

func limitedToken(user string, life time.Duration, quotas object, topics []string) string {
	var rights []string
	for _, topic := range topics {
		rights = append(rights, "/"+topic+"/*")
	}
	now := time.Now()
	return tokentest.HS256(secret, tokentest.Claims{"sub": user, "iat": now.Unix(),
		"exp": now.Add(life).Unix(), "tidewire": object{"sub": rights, "pub": rights, "max": quotas}})
}

// request asks a node as another user, and returns the body of a good answer, or nil. mid is for a
// publish.
func (w *world) request(n *nodetest.Node, method, path, mid string) []byte {
	r, err := http.NewRequest(method, "https://"+n.Client+path, nil)
	if err != nil {
		return nil
	}
	r.Header.Set("Authorization", "Bearer "+token("ben", time.Hour, topics...))
	r.Header.Set("Idempotency-Key", mid)
	answer, err := w.client.Do(r)
	if err != nil {
		return nil
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		return nil
	}
	return body
}

// A shop writes Anna's orders to Kafka, and knows what her list must show.
type shop struct {
	topic    string
	producer *kafkatest.Producer
	random   *rand.Rand
	ids      int // of the orders that change
	orders   orders
	written  []*kafkatest.Record
}

// orders are the values of a list by subject.
type orders map[string]object

func (w *world) newShop(t *testing.T, topic string) *shop {
	return &shop{topic: topic, producer: kafkatest.NewProducer(t, w.kafka.Brokers()), random: rand.New(rand.NewPCG(40, 1)), orders: orders{}}
}

func (s *shop) subject() string { return "/" + s.topic + "/anna/*" }

// record returns a record that sets an order, or deletes it if state is empty.
func (s *shop) record(id any, state string) *kafkatest.Record {
	r := &kafkatest.Record{Topic: s.topic, Key: fmt.Append(nil, "anna/", id)}
	subject := "/" + s.topic + "/" + string(r.Key)
	delete(s.orders, subject)
	if state != "" {
		s.orders[subject] = object{"n": float64(len(s.written)), "state": state, "item": "a kettle of stainless steel, 1.7 l",
			"total": float64(s.random.IntN(1000)), "city": "Zürich", "note": "leave it at the door"}
		r.Value = []byte(text(s.orders[subject]))
	}
	s.written = append(s.written, r)
	return r
}

// fill writes the orders 0 to count-1.
func (s *shop) fill(count int) {
	s.ids = count
	var records []*kafkatest.Record
	for id := range count {
		records = append(records, s.record(id, []string{"open", "paid"}[id%2]))
	}
	s.producer.Produce(records...)
}

// change changes or deletes some of these.
func (s *shop) change(count int) {
	var records []*kafkatest.Record
	for range count {
		records = append(records, s.record(s.random.IntN(s.ids), []string{"open", "open", "paid", "paid", ""}[s.random.IntN(5)]))
	}
	s.producer.Produce(records...)
}

// where returns the orders that fit.
func (o orders) where(fits func(subject string, order object) bool) orders {
	o = maps.Clone(o)
	maps.DeleteFunc(o, func(subject string, order object) bool { return !fits(subject, order) })
	return o
}

func isOpen(_ string, order object) bool { return order["state"] == "open" }

// differ returns how a snapshot differs from the orders, which it must show by their keys.
func (o orders) differ(snapshot event) error {
	records, subjects := snapshot.records(), slices.Sorted(maps.Keys(o))
	if len(records) != len(o) {
		return fmt.Errorf("it has %d records instead of %d", len(records), len(o))
	}
	for i, subject := range subjects {
		if err := (variables{}).match(object{"subject": subject, "data": o[subject]}, records[i]); err != nil {
			return fmt.Errorf("record %d: %w", i, err)
		}
	}
	return nil
}

func bySubject(a, b any) int {
	return cmp.Compare(a.(object)["subject"].(string), b.(object)["subject"].(string))
}

// served waits until every node has the shop's orders as its state.
func (w *world) served(t *testing.T, s *shop) {
	t.Helper()
	for _, n := range w.nodes {
		eventually(t, n.Name+" to have the state of "+s.topic, func() bool {
			var records []any
			body := w.request(n, http.MethodGet, "/state?subject="+s.subject(), "")
			if json.Unmarshal(body, &records) != nil {
				return false
			}
			slices.SortFunc(records, bySubject)
			return s.orders.differ(event{Fields: object{"records": records}}) == nil
		})
	}
}

// A phone has a network, a store, and an app that comes and goes.
type phone struct {
	*app
	*network
	options object // of its client
}

// phones are one phone for each language. Tests take each step with all, so they wait side by side.
type phones []*phone

// newPhones returns phones whose apps run.
func (w *world) newPhones(t *testing.T, change ...func(options object)) (all phones) {
	for _, l := range languages(t) {
		p := &phone{app: &app{t: t, language: l}, network: newNetwork(t, nodetest.Addresses(w.nodes))}
		var urls []string
		for _, addr := range p.addrs {
			urls = append(urls, "wss://"+addr+"/ws")
		}
		p.options = object{"nodes": urls, "ca": w.ca, "tokens": []string{token("anna", time.Hour, topics...)},
			"store": t.TempDir(), "key": "anna", "store_bytes": storeBytes, "backoff_ms": 200}
		for _, f := range change {
			f(p.options)
		}
		all = append(all, p)
	}
	all.start()
	return all
}

func (all phones) start() {
	for _, p := range all {
		p.app = startApp(p.t, p.language)
		p.wantNoAdvice()
		p.tell("client", "", "", p.options)
	}
}

func (all phones) kill() {
	for _, p := range all {
		p.kill()
	}
}

func (all phones) tell(verb, name, subject string, options object) {
	for _, p := range all {
		p.tell(verb, name, subject, options)
	}
}

func (all phones) do(verb, name, subject string, options object) {
	for _, p := range all {
		p.t.Helper()
		p.do(verb, name, subject, options)
	}
}

func (all phones) await(name, kind string) {
	for _, p := range all {
		p.t.Helper()
		p.await(name, kind)
	}
}

func (all phones) flightMode(on bool) {
	for _, p := range all {
		p.flightMode(on)
	}
}

// show waits until a list is live and has these orders.
func (all phones) show(name string, want orders) {
	for _, p := range all {
		p.t.Helper()
		p.shows(name, want.differ)
	}
}

// shows waits until a list is live and its snapshot is right. It compares each snapshot once.
func (p *phone) shows(name string, differ func(event) error) {
	p.t.Helper()
	seen, wrong := 0, errNotYet
	p.untilRight("to show the list "+name, func() error {
		if all := p.said(name, "snapshot"); len(all) > seen && all[len(all)-1].Fields["live"] == true {
			seen, wrong = len(all), differ(all[len(all)-1])
		}
		return wrong
	})
}

// stores reports whether a complete file of the phone's store has a text.
func (p *phone) stores(text string) bool {
	files, _ := filepath.Glob(filepath.Join(p.options["store"].(string), "list-*"))
	return slices.ContainsFunc(files, func(file string) bool {
		b, _ := os.ReadFile(file) // it may have been replaced
		return filepath.Ext(file) == "" && bytes.Contains(b, []byte(text))
	})
}
