package phonetest

// The model's steps with handles, pauses, hidden tabs, network changes and token functions that hang.

import (
	"fmt"
	"slices"
	"time"
)

// hangsAfter is the age at which a client gives up waiting for a token when the app prompts it, and a margin.
const hangsAfter = 5200 * time.Millisecond

// mustBeConnected reports whether the client owes its app a connection without any further call.
func (tab *modelTab) mustBeConnected() bool {
	return len(tab.handles) > 0 || !tab.paused && !tab.hidden
}

// hasPages reports whether the clients run in pages, which can be hidden.
func (m *model) hasPages() bool { return len(m.tabs) > 1 }

func (m *model) pause() { m.beginPause(true) }

func (m *model) beginPause(waits bool) {
	m.tab.paused = len(m.tab.handles) == 0
	m.command("pause", "", "", object{"wait": waits})
}

func (m *model) resume() {
	m.tab.paused = false
	m.command("resume", "", "", nil)
}

func (m *model) keep() {
	name := fmt.Sprint("handle-", len(m.story))
	m.tab.paused, m.tab.handles = false, append(m.tab.handles, name)
	m.command("keep", name, "", nil)
}

// unkeep releases any handle. An app without one takes one first, as a short worker does.
func (m *model) unkeep(waits bool) {
	if len(m.tab.handles) == 0 {
		m.keep()
	}
	i := m.random.IntN(len(m.tab.handles))
	name := m.tab.handles[i]
	m.tab.handles = slices.Delete(m.tab.handles, i, i+1)
	m.tab.paused = len(m.tab.handles) == 0 && !m.hasPages()
	m.command("unkeep", name, "", object{"wait": waits})
}

func (m *model) setHidden(hidden bool) {
	if !m.hasPages() || m.tab.hidden == hidden {
		return
	}
	m.tab.hidden = hidden
	if hidden {
		m.command("hide", "", "", nil)
	} else {
		m.command("show", "", "", nil)
	}
}

func (m *model) networkChanged() { m.command("network", "", "", nil) }

// enterForeground does the least that makes the client owe a connection.
func (m *model) enterForeground() {
	switch {
	case m.tab.mustBeConnected():
	case oneOf(m, true, false):
		m.keep()
	default:
		m.setHidden(false)
		if m.tab.paused {
			m.resume()
		}
	}
}

// enterBackground reports whether the pause has ended. That of a hidden page comes later.
func (m *model) enterBackground() bool {
	hadHandles := len(m.tab.handles) > 0
	for len(m.tab.handles) > 0 {
		m.unkeep(true)
	}
	if m.hasPages() && oneOf(m, true, false) {
		m.setHidden(true)
		return false
	}
	if m.hasPages() || !hadHandles {
		m.pause()
	}
	return true
}

// workerEnds runs a worker beside a screen. Neither its release nor its pause may disconnect the app.
func (m *model) workerEnds() {
	m.keep()
	m.keep()
	m.publish("a", 0)
	m.unkeep(false)
	m.beginPause(false)
	m.settle()
}

// stayInBackground pauses all clients on a good network, and gives them reasons to connect.
func (m *model) stayInBackground() {
	m.calm()
	havePaused := true
	m.eachTab(func() {
		m.openList(m.views[0])
		havePaused = m.enterBackground() && havePaused
	})
	isDisconnected := func() bool { return m.sockets.Load() == 0 }
	m.until("to disconnect in the background", isDisconnected)
	n := m.publish("a", 0)
	m.eachTab(m.networkChanged)
	m.toggleList()
	time.Sleep(400 * time.Millisecond)
	m.until("to stay disconnected in the background", isDisconnected)
	if answers := m.said(n.mid, "acked", "replied"); havePaused && len(answers) > 0 {
		m.t.Fatalf("a paused app has sent %v", answers[0])
	}
}

// reopenAlone leaves publishes of a client that has died to its successor, while all others are in the background.
func (m *model) reopenAlone() {
	m.settle()
	shown := m.tab
	m.eachTab(func() {
		if m.tab != shown {
			m.enterBackground()
		}
	})
	m.flightMode(true)
	m.publish("a", 0)
	m.publish("b", 0)
	if m.hasPages() {
		m.reopenTab("crash", false)
	} else {
		m.stop()
		m.launch(nil)
	}
	m.keep()
	m.linger()
	m.flightMode(false)
	m.shows(m.openList(m.views[0]), m.views[0].isCurrent)
	m.awaitEmptyOutbox()
}

func (m *model) hangToken() {
	m.setToken("hang")
	oneOf(m, m.cut, m.networkChanged, m.restart)()
	m.publishSome()
	m.linger()
}

// overtakeHangingCalls tells the clients of a new network, after the token function has begun to answer again. They
// would also call it again by themselves, but only after a minute.
func (m *model) overtakeHangingCalls() {
	m.listen()
	if m.hungAt.IsZero() {
		return
	}
	time.Sleep(time.Until(m.hungAt.Add(hangsAfter)))
	m.hungAt = time.Time{}
	m.eachTab(m.networkChanged)
}
