package phonetest

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// isAnnas reports whether the store names its owner, and will go on doing so. Any other store
// rightly goes to whoever comes next.
func (m *model) isAnnas() bool {
	return m.fault != "vanish" && !m.exposed && m.namesAnna()
}

func (m *model) namesAnna() bool {
	for _, text := range m.entries() {
		if strings.Contains(text, `"sub":"`+m.user("anna")+`"`) {
			return true
		}
	}
	return false
}

func (m *model) breakToken() {
	switch how := oneOf(m, "throws", "has expired", "is missing"); {
	case how == "has expired":
		m.narrate("  it has expired")
		m.logIn("anna", -time.Hour)
	case how == "is missing" && m.isAnnas():
		m.narrate("  it is missing")
		m.setToken("")
		m.needsResume, m.needsLogin = true, true
	default:
		m.narrate("  its function throws")
		m.setToken("throw")
	}
	m.cut()
	m.publishSome()
	m.linger()
}

func (m *model) mendToken() {
	m.logIn("anna", time.Hour)
	m.overtakeHangingCalls()
	if m.needsLogin {
		m.eachTab(oneOf(m, m.resume, m.keep))
	} else if m.needsResume {
		m.eachTab(m.resume)
	}
	m.needsResume, m.needsLogin = false, false
}

// nobodyStarts starts the app without a token. Two of the nodes would take its notes.
func (m *model) nobodyStarts() {
	m.quit()
	if m.isAnnas() {
		m.setToken("")
		m.needsResume = true
	}
	m.mendNetwork()
	m.launch(nil)
	m.publish("a", 0)
	time.Sleep(500 * time.Millisecond)
}

// benStarts starts the app with Ben's token on Anna's store, in which a note waits.
func (m *model) benStarts() {
	m.flightMode(true)
	waiting := m.publish("a", 0)
	m.stop()
	if !m.isAnnas() {
		m.launch(nil)
		return
	}
	m.logIn("ben", time.Hour)
	isOnline := oneOf(m, true, true, false)
	if isOnline {
		m.mendNetwork()
	}
	m.launch(oneOf(m, nil, object{"fault": "fail", "calls": 1, "after": m.random.IntN(2)}))
	m.awaitLock(0)
	// Not earlier: if its token function is slow, a client may begin to work for the store's owner.
	m.look()
	before := m.entries()
	m.isBens, m.bensNote = true, len(m.ledger.notes)
	list := m.openList(m.views[0])
	if isOnline {
		m.until("to refuse Anna's list to Ben", func() bool { return m.latest(list, "snapshot").Fields["error"] == "forbidden" })
	}
	m.benTries()
	m.command("withdraw", waiting.mid, "", object{"mid": waiting.mid})
	for _, n := range m.ledger.notes {
		if n.kept {
			m.command("dismiss", n.mid, "", object{"mid": n.mid})
		}
	}
	m.command("forget", list, "", nil)
	m.command(oneOf(m, "logout", "close", "pause"), "ben", "", nil)
	m.stop()
	m.isBens = false
	if !maps.Equal(before, m.entries()) {
		m.t.Fatalf("Ben has changed Anna's store, which had %v", slices.Sorted(maps.Keys(before)))
	}
	m.logIn("anna", time.Hour)
	m.needsResume, m.needsLogin = false, false
	m.launch(nil)
}

// benLogsIn changes the user while notes wait. The client learns it when it connects, or when it
// renews a token on an open connection.
func (m *model) benLogsIn() {
	m.settle()
	if !m.isAnnas() {
		return
	}
	for _, v := range m.views[:oneOf(m, 1, 3)] { // each has its own connection, and so its own token
		m.shows(m.openList(v), v.isCurrent)
	}
	atRenewal := oneOf(m, true, false)
	if atRenewal {
		m.logIn("anna", 3*time.Second)
		m.undecided.Store(true) // so the notes are sent again and again
		m.cut()
		time.Sleep(500 * time.Millisecond)
	} else {
		m.flightMode(true)
	}
	m.publishSome()
	since := len(m.said("client", "error"))
	m.narrate("  the token is Ben's; at a renewal: %v", atRenewal)
	m.logIn("ben", time.Hour)
	m.needsResume = true
	m.flightMode(false)
	// A client may have fetched a token of an hour just before, and would not ask again for so long.
	fallback := time.AfterFunc(5*time.Second, m.cut)
	defer fallback.Stop()
	m.awaitLock(since)
	m.mendNetwork()
	m.awaitEmptyLists()
	m.listen()
	m.isBens, m.bensNote = true, len(m.ledger.notes)
	m.benTries()
	m.isBens = false
	m.mendToken()
	m.settle()
}

// logOut logs out in one tab, which must empty all of them, and the store.
func (m *model) logOut() {
	m.eachTab(func() { m.shows(m.openList(m.views[0]), m.views[0].isCurrent) })
	m.flightMode(true)
	m.publishSome()
	m.command("logout", "anna", "", nil)
	m.awaitEmptyLists()
	m.until("to empty its store", func() bool { return len(m.entries()) == 0 })
}

func (m *model) awaitEmptyLists() {
	for _, tab := range m.tabs {
		for _, name := range tab.open {
			m.showsStored(name, nil)
		}
	}
}

// awaitLock waits until every tab has told the app of the other user, after so many earlier errors.
func (m *model) awaitLock(since int) {
	for _, tab := range m.tabs {
		m.until("to report other_user", func() bool {
			return slices.ContainsFunc(m.said("client", "error")[since:], func(e event) bool {
				number, _ := e.Fields["tab"].(float64)
				return e.Fields["code"] == "other_user" && int(number) == tab.number
			})
		})
	}
}

// isOfAnnasStore is false only for Ben's own publish, which waits in memory until a node has named him.
func (m *model) isOfAnnasStore(letter object) bool {
	n := m.ledger.find(letter["mid"])
	return n == nil || n.number != m.bensNote || letter["stored"] != false
}

// benTries publishes, and looks for Anna's notes.
func (m *model) benTries() {
	n := m.publish("a", 0)
	if e := m.await(n.mid, "refused"); e.Fields["code"] != "other_user" {
		m.t.Fatalf("Ben's publish has ended with %v", e)
	}
	m.linger()
	m.look()
}
