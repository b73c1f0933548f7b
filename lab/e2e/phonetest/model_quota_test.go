package phonetest

import (
	"strings"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// logInLateWithQuota starts an app without lists, whose stored note must be sent when the token comes, without any
// call. That token allows few subscriptions, which requests, a pause, a hold and a list then meet together.
func (m *model) logInLateWithQuota() {
	m.narrate("a late login with a quota")
	m.flightMode(true)
	m.publish("a", 0)
	m.quit()
	m.setToken("")
	m.mendNetwork()
	m.launch(nil)
	time.Sleep(500 * time.Millisecond)
	quota := oneOf(m, 3, 4, 6)
	m.setToken(limitedToken(m.user("anna"), time.Hour, object{"subscriptions": quota}, deviceTopics))
	m.awaitEmptyOutbox()

	m.command("holds", "here", m.subject("presence", "here"), object{"data": 1})
	var slow []*note
	for range quota + 1 {
		slow = append(slow, m.request("a", true, nil))
	}
	dependent := m.request("b", false, slow[0])
	m.await(m.request("a", false, nil).mid, "replied")
	if oneOf(m, true, false) {
		m.pause()
		m.resume()
	}
	m.shows(m.openList(m.views[0]), m.views[0].isCurrent)
	m.until("to hold its key", func() bool { return m.latest("here", "held").Fields["subject"] != nil })
	if len(m.said(dependent.mid)) > 0 {
		m.t.Fatalf("%s has not waited for %s", dependent.mid, slow[0].mid)
	}
	for _, n := range slow {
		key := strings.TrimPrefix(m.subject("replies", n.mid), "/replies/")
		m.shop.producer.Produce(&kafkatest.Record{Topic: "replies", Key: []byte(key), Value: []byte(text(object{"to": n.mid}))})
	}
	m.await(dependent.mid, "replied")
	m.settle()
	m.cut() // The next connection has a token without a quota.
}

// request makes a request that may wait for a day. The backend does not answer a slow one.
func (m *model) request(key string, isSlow bool, after *note) *note {
	n, options := m.newNote(key, 0)
	m.makeRequest(n, options)
	delete(options, "reply_ms")
	if isSlow {
		delete(options["headers"].(object), askHeader)
	}
	if after != nil {
		options["after"] = after.mid
	}
	m.command("request", n.mid, n.subject, options)
	return n
}
