package phonetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// TestTeams runs members, requests and holds against three real nodes.
func TestTeams(t *testing.T) {
	t.Parallel()
	languages(t)
	brokers := kafkatest.Fake(t).Brokers()
	policies := map[string]string{"members": "compact", "queue": "compact", "presence": "compact", "replies": "compact,delete", "commands": "delete"}
	for topic, policy := range policies {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 1, 1, map[string]string{"cleanup.policy": policy}); err != nil {
			t.Fatal(err)
		}
	}
	nodes := nodetest.Start(t, 3, brokers, "members,queue,presence,replies,commands", "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret,
		"TIDEWIRE_KAFKA_PUBLISH_TOPICS=commands", "TIDEWIRE_PRESENCE=presence", "TIDEWIRE_MEMBER_SUB=/queue/{team}/* if /members/${sub}/{team}")
	forEachLanguage(t, func(t *testing.T, l language) {
		a := newAgent(t, l, brokers, nodetest.Addresses(nodes))
		a.joinsAndLeaves()
		a.asks()
		a.cannotReadReplies()
		a.isPresent()
	})
}

// An agent is a user with a phone and a team, both named after a language.
type agent struct {
	*phone
	name     string
	brokers  []string
	producer *kafkatest.Producer
}

func newAgent(t *testing.T, l language, brokers, nodes []string) *agent {
	a := &agent{name: string(l), brokers: brokers, producer: kafkatest.NewProducer(t, brokers)}
	a.phone = &phone{app: &app{t: t, language: l}, network: newNetwork(t, nodes)}
	var urls []string
	for _, addr := range a.addrs {
		urls = append(urls, "ws://"+addr+"/ws")
	}
	rights := object{"sub": []string{"/replies/${sub}/*", "/missing/*", "/commands/*", "/presence/*"}, "pub": []string{"/commands/*", "/presence/*"}}
	claims := tokentest.Claims{"sub": a.name, "exp": time.Now().Add(time.Hour).Unix(), "tidewire": rights}
	signed := tokentest.HS256(secret, claims)
	a.options = object{"nodes": urls, "tokens": []string{signed}, "replies": "/replies/" + a.name,
		"store": t.TempDir(), "key": a.name, "store_bytes": storeBytes, "backoff_ms": 200}
	phones{a.phone}.start()
	return a
}

// restart kills the app, and starts it again.
func (a *agent) restart() {
	a.kill()
	phones{a.phone}.start()
}

// write sets a key below the agent's name, or deletes it if value is nil.
func (a *agent) write(topic, key string, value []byte) {
	a.producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte(a.name + "/" + key), Value: value})
}

// sees waits until the newest snapshot of a list has these fields.
func (a *agent) sees(list string, want object) {
	a.t.Helper()
	a.untilRight("to show "+text(want), func() error { return variables{}.match(want, a.newest(list).Fields) })
}

func (a *agent) has(requests object) {
	a.t.Helper()
	a.untilRight("to have the requests", func() error { return variables{}.match(requests, a.requests()) })
}

// joinsAndLeaves changes the table of members under a list that stays open.
func (a *agent) joinsAndLeaves() {
	a.write("queue", "7", []byte(`"a ticket"`))
	a.do("list", "queue", "/queue/"+a.name+"/*", nil)
	for range 2 {
		a.sees("queue", object{"count": 0.0, "live": false, "error": "forbidden"})
		a.write("members", a.name, []byte("{}"))
		a.sees("queue", object{"count": 1.0, "live": true, "error": nil})
		a.write("members", a.name, nil)
	}
}

// asks makes more requests in flight mode than a client watches at a time. The app is killed while
// they are queued, and again when they are sent.
func (a *agent) asks() {
	a.flightMode(true)
	var mids []any
	for i := range 66 {
		mid := fmt.Sprint("request ", i, "%")
		mids = append(mids, mid)
		a.tell("request", mid, "/commands/"+a.name, object{"text": mid, "mid": mid})
	}
	a.has(object{"queued": mids, "sent": []any{}})
	a.restart()
	a.flightMode(false)
	a.has(object{"queued": []any{}, "sent": mids})
	a.restart()

	a.do("listen", "late", "", nil)
	answer := func(mid any) { a.write("replies", mid.(string), []byte(text(object{"to": mid}))) }
	answer(mids[65]) // it is found only if the others take turns
	a.has(object{"sent": mids[:65]})
	for _, mid := range mids[:65] {
		answer(mid)
	}
	answer("last")
	a.do("request", "last", "/commands/"+a.name, object{"text": "last", "mid": "last"})
	a.await("last", "replied")
	a.has(object{"queued": []any{}, "sent": []any{}})

	told := map[any]int{}
	for _, e := range a.said("late") {
		if text(e.Fields["data"]) == text(object{"to": e.Fields["mid"]}) {
			told[e.Fields["mid"]]++
		}
	}
	if len(a.said("late")) != len(mids) || slices.ContainsFunc(mids, func(mid any) bool { return told[mid] != 1 }) {
		a.t.Errorf("the listener has heard %v", a.said("late"))
	}
	if got := a.commandsInKafka(); !slices.Equal(got, append(mids, "last")) {
		a.t.Errorf("Kafka has the requests %v", got)
	}
}

func (a *agent) commandsInKafka() (mids []any) {
	for _, r := range kafkatest.ReadCommitted(a.t, a.brokers, "commands") {
		for _, h := range r.Headers {
			if string(r.Key) == a.name && h.Key == bridge.HeaderMid {
				mids = append(mids, string(h.Value))
			}
		}
	}
	return mids
}

func (a *agent) cannotReadReplies() {
	before := len(a.commandsInKafka())
	for replies, code := range map[string]string{"/missing/x": "bad_subject", "/replies/ben": "forbidden", "/commands/x": "no_state"} {
		a.do("close", "", "", nil)
		a.options["replies"] = replies
		a.do("client", "", "", a.options)
		a.do("request", code, "/commands/"+a.name, object{"text": "unreadable"})
		if e := a.await(code, "refused"); e.Fields["code"] != code {
			a.t.Errorf("with replies at %s: %v", replies, e)
		}
	}
	if len(a.commandsInKafka()) != before {
		a.t.Error("a request was sent although its reply cannot be read")
	}
}

// isPresent holds a key over a lost connection, a pause and the end of the app.
func (a *agent) isPresent() {
	a.do("list", "online", "/presence/"+a.name+"/*", object{"store": false})
	a.do("holds", "here", "/presence/"+a.name, object{"data": 7})
	first := a.isListedAfter("", 7)
	a.cut()
	second := a.isListedAfter(first, 7)
	a.do("pause", "", "", nil)
	a.until("to be gone in the background", a.isGone)
	a.do("sets", "here", "", object{"data": 8})
	a.do("resume", "", "", nil)
	a.isListedAfter(second, 8)
	a.kill()
	eventually(a.t, "the key to end with the app", a.isGone)
}

// isListedAfter waits until the list has only the hold's key, which is a new one. It returns that.
func (a *agent) isListedAfter(old string, value float64) (subject string) {
	a.t.Helper()
	a.until("to hold a new key", func() bool {
		if all := a.said("here", "held"); len(all) > 0 {
			subject, _ = all[len(all)-1].Fields["subject"].(string)
		}
		return subject != "" && subject != old && state{{"subject": subject, "data": value}}.fits(variables{}, a.newest("online"))
	})
	return subject
}

// isGone reports whether Kafka has deleted all keys that the agent has held.
func (a *agent) isGone() bool {
	keys := map[string]bool{}
	for _, r := range kafkatest.ReadCommitted(a.t, a.brokers, "presence") {
		if r.Value == nil {
			delete(keys, string(r.Key))
		} else if strings.HasPrefix(string(r.Key), a.name+"/") {
			keys[string(r.Key)] = true
		}
	}
	return len(keys) == 0
}
