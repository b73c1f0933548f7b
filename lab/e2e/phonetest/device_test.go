package phonetest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// TestDevice holds all four clients to what they promise about their store.
func TestDevice(t *testing.T) {
	all := drivers(t)
	b := newBackend(t)
	for _, l := range all {
		run := func(name string, test func(*testing.T, *handset)) {
			t.Run(name+"/"+string(l), func(t *testing.T) {
				t.Parallel()
				test(t, b.newHandset(t, l))
			})
		}
		run("outage", webhookOutage)
		for _, rows := range []int{2000, 20000} {
			run(fmt.Sprint("cost-", rows), func(t *testing.T, h *handset) { changeCost(t, h, rows) })
		}
		for _, seed := range modelSeeds(t) {
			run(fmt.Sprint("model-", seed), func(t *testing.T, h *handset) { runModel(t, h, seed, 1) })
			if l != javaScript {
				continue
			}
			for name, locks := range map[string]bool{"tabs": true, "tabs-without-locks": false} {
				run(fmt.Sprint("model-", seed, "-", name), func(t *testing.T, h *handset) {
					h.options["locks"] = locks
					runModel(t, h, seed, 3)
				})
			}
		}
	}
}

// A backend is a Kafka, three nodes and their webhook. Everybody may write to the topic notes, so a
// publish that is sent with the wrong token, or with none, shows in Kafka. Only Anna may read rows
// and replies.
type backend struct {
	kafka    *kafkatest.Cluster
	nodes    []string
	handsets sync.Map // by id
	count    atomic.Int64
}

var deviceTopics = []string{"notes", "rows", "long", "replies", "presence"}

func newBackend(t *testing.T) *backend {
	b := &backend{kafka: kafkatest.Start(t, kafkatest.Options{})}
	b.kafka.CreateTopic("notes", 2, nil)
	// With one partition, a list's states are in one order. Nothing is compacted within a test.
	for _, topic := range []string{"rows", "long", "replies", "presence"} {
		b.kafka.CreateTopic(topic, 1, map[string]string{"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"})
	}
	b.answerRequests(t)
	service := httptest.NewServer(http.HandlerFunc(b.decide))
	t.Cleanup(service.Close)
	anonymous, err := auth.ParseRights(nil, []string{"/notes/*"})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodetest.Serve(t, 3, b.kafka.Brokers(), strings.Join(deviceTopics, ","), func(c *config.Config) {
		err := c.SetPresence("presence")
		if err != nil {
			t.Fatal(err)
		}
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire"}
		c.Webhook = &webhook.Config{URL: &url.URL{Scheme: "http", Host: service.Listener.Addr().String()}, Timeout: waitTime}
		if c.NodeID != "n1" { // which requires a token
			c.Anonymous = anonymous
		}
	}) {
		b.nodes = append(b.nodes, n.Addr())
	}
	return b
}

// decide is the webhook. Subjects are /TOPIC/anna/HANDSET/….
func (b *backend) decide(w http.ResponseWriter, r *http.Request) {
	var q struct{ User, Subject string }
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		return // the node has given up
	}
	parts := strings.Split(q.Subject, "/")
	found, _ := b.handsets.Load(parts[3])
	h := found.(*handset)
	allow, seconds := q.User == h.user("anna"), 2
	switch {
	case h.undecided.Load():
		w.WriteHeader(http.StatusBadGateway)
		return
	case parts[1] == "notes":
		allow, seconds = parts[4] != gatedKey || h.gateOpen.Load(), 1
	case parts[1] == "long":
		seconds = 3600
	}
	fmt.Fprint(w, text(object{"allow": allow, "ttl_s": seconds}))
}

// gatedKey is the note to which the webhook allows publishes only while handset.gateOpen is set.
const gatedKey = "gated"

// A handset is a phone with its own users and subjects, whose token and store a test controls.
type handset struct {
	*phone
	backend   *backend
	id        string
	undecided atomic.Bool // the webhook fails for its subjects
	gateOpen  atomic.Bool
}

// newHandset returns one on which Anna is logged in. Its app does not run yet.
func (b *backend) newHandset(t *testing.T, l language) *handset {
	h := &handset{backend: b, id: fmt.Sprint("h", b.count.Add(1))}
	h.phone = &phone{app: &app{t: t, language: l}, network: newNetwork(t, b.nodes)}
	var urls []string
	for _, addr := range h.addrs {
		urls = append(urls, "ws://"+addr+"/ws")
	}
	h.options = object{"nodes": urls, "token_file": filepath.Join(t.TempDir(), "token"), "locks": true,
		"store": t.TempDir(), "key": "anna", "store_bytes": storeBytes, "faulty": true, "backoff_ms": 200}
	h.options["replies"] = strings.TrimSuffix(h.subject("replies", ""), "/")
	h.logIn("anna", time.Hour)
	b.handsets.Store(h.id, h)
	return h
}

func (h *handset) user(name string) string { return name + "-" + h.id }

func (h *handset) subject(topic, key string) string { return "/" + topic + "/anna/" + h.id + "/" + key }

func (h *handset) newShop(topic string) *shop {
	return (&world{kafka: h.backend.kafka}).newShop(h.t, topic)
}

func (h *handset) start() { phones{h.phone}.start() }

func (h *handset) logIn(name string, life time.Duration) {
	h.setToken(token(h.user(name), life, deviceTopics...))
}

// setToken replaces the file as a whole, because an empty one means that nobody is logged in.
func (h *handset) setToken(text string) {
	file := h.options["token_file"].(string)
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		h.t.Fatal(err)
	}
}

// entries returns the texts of the store by their files' names.
func (h *handset) entries() map[string]string {
	files, _ := filepath.Glob(filepath.Join(h.options["store"].(string), "*")) // the pattern is valid
	all := map[string]string{}
	for _, file := range files {
		if b, err := os.ReadFile(file); err == nil && filepath.Ext(file) == "" {
			all[filepath.Base(file)] = string(b)
		}
	}
	return all
}

// latest returns the last event of a kind, or an empty one.
func (h *handset) latest(name, kind string) event {
	if all := h.said(name, kind); len(all) > 0 {
		return all[len(all)-1]
	}
	return event{}
}

// showsStored waits until a list has these orders, live or not.
func (h *handset) showsStored(name string, want orders) {
	h.t.Helper()
	h.untilRight("to show the stored list "+name, func() error { return want.differ(h.latest(name, "snapshot")) })
}

// under returns the orders that a subject or pattern covers.
func (o orders) under(pattern string) orders {
	prefix, isPattern := strings.CutSuffix(pattern, "*")
	return o.where(func(subject string, _ object) bool {
		return subject == pattern || isPattern && strings.HasPrefix(subject, prefix)
	})
}
