package phonetest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A modelStep is something that happens to an app. A fault lasts until another step ends it. Where a
// step sleeps, that only makes some order of events likelier: no verdict needs the app to be quick.
type modelStep struct {
	weight int
	name   string
	take   func(*model)
}

var modelChoices = []modelStep{
	{16, "publish", (*model).publishSome},
	{4, "withdraw", (*model).withdraw},
	{2, "dismiss", (*model).dismiss},
	{2, "a publish expires offline", (*model).expireOffline},
	{3, "an answer is lost", (*model).loseAnswer},
	{2, "the gate opens or shuts", func(m *model) { m.gateOpen.Store(!m.gateOpen.Load()) }},
	{6, "rows change", func(m *model) { m.changeRows(oneOf(m, 1, 1, 2, 5, 20)) }},
	{3, "rows change between saves", (*model).stackLayers},
	{5, "a list opens or closes", (*model).toggleList},
	{1, "forget a list", func(m *model) { m.command("forget", m.openList(oneOf(m, m.views...)), "", nil) }},
	{9, "the store breaks", (*model).breakStore},
	{6, "the store breaks while notes are sent", (*model).breakSending},
	{5, "the store works", (*model).mendStore},
	{4, "flight mode", func(m *model) { m.flightMode(true) }},
	{1, "what the app sends is lost", func(m *model) { m.mute.Store(true) }},
	{1, "the webhook fails", func(m *model) { m.undecided.Store(true) }},
	{2, "connections break", func(m *model) { m.cut() }},
	{6, "the network and the webhook work", (*model).mendNetwork},
	{3, "the token fails", (*model).breakToken},
	{3, "the token works", (*model).mendToken},
	{1, "the app starts without a login", (*model).nobodyStarts},
	{1, "Ben starts the app", (*model).benStarts},
	{2, "Ben logs in to the running app", (*model).benLogsIn},
	{2, "the token function hangs", (*model).hangToken},
	{2, "pause", func(m *model) { m.beginPause(oneOf(m, true, false, false)) }},
	{2, "resume", (*model).resume},
	{3, "a handle is taken", (*model).keep},
	{3, "a handle is released", func(m *model) { m.unkeep(oneOf(m, true, false, false)) }},
	{3, "a tab is hidden or shown", func(m *model) { m.setHidden(!m.tab.hidden) }},
	{3, "the network changes", (*model).networkChanged},
	{1, "a worker ends beside a screen", (*model).workerEnds},
	{1, "the app stays in the background", (*model).stayInBackground},
	{1, "one client starts again, and the others are paused", (*model).reopenAlone},
	{4, "restart", (*model).restart},
	{4, "time passes", (*model).linger},
	{2, "everything heals", (*model).settle},
}

func chooseStep(random *rand.Rand) modelStep {
	var lots []modelStep
	for _, s := range modelChoices {
		lots = append(lots, slices.Repeat([]modelStep{s}, s.weight)...)
	}
	return lots[random.IntN(len(lots))]
}

func oneOf[T any](m *model, choices ...T) T { return choices[m.random.IntN(len(choices))] }

func (m *model) linger() { time.Sleep(oneOf[time.Duration](m, 5, 50, 400) * time.Millisecond) }

func (m *model) publishSome() {
	for range oneOf(m, 1, 1, 3) {
		m.tab = oneOf(m, m.tabs...)
		m.publish(oneOf(m, "a", "a", "b", gatedKey), oneOf(m, 0, 0, 0, 0, 0, 20, 500))
	}
}

// newNote returns a note of the current tab, and the options of its publish.
func (m *model) newNote(key string, expires int) (*note, object) {
	n := &note{number: len(m.ledger.notes), subject: m.subject("notes", key), expires: expires > 0}
	n.mid = fmt.Sprint(m.id, "-", n.number)
	n.launch, n.blind = m.ledger.launches, strings.HasPrefix(m.fault, "fail")
	n.data = object{"text": n.mid + strings.Repeat(" note", oneOf(m, 1, 10, 300))}
	m.ledger.notes = append(m.ledger.notes, n)
	m.tab.callers = append(m.tab.callers, n)
	options := object{"mid": n.mid, "data": n.data, "headers": object{"note": n.mid}}
	if n.expires {
		options["expires_ms"] = expires
	}
	return n, options
}

// publish publishes a new note, which expires after some milliseconds unless they are 0.
func (m *model) publish(key string, expires int) *note {
	n, options := m.newNote(key, expires)
	mustRestore := m.fault == "none" && len(m.tabs) == 1
	verb := "pub"
	if n.number%3 == 1 {
		verb = "request"
		m.makeRequest(n, options)
	}
	m.command(verb, n.mid, n.subject, options)
	m.ask("pending", "pending")
	if mustRestore && n.owed {
		m.exposed = false
	}
	// Tabs know of each other's publishes only through the store.
	if len(m.tabs) > 1 && (m.exposed || m.fault != "none" && !n.owed) {
		n.unordered = true
	}
	return n
}

func (m *model) withdraw() {
	if waiting := m.ask("pending", "pending"); len(waiting) > 0 {
		m.withdrawNote(m.ledger.find(oneOf(m, waiting...)["mid"]))
		return
	}
	m.withdrawNote(m.publish("a", 0))
}

func (m *model) withdrawNote(n *note) {
	n.taken = n.taken || m.fault == "fail_late"
	if !m.command("withdraw", n.mid, "", object{"mid": n.mid}) {
		n.owed = false // the app has died before the answer, which may have been yes
	}
}

func (m *model) dismiss() {
	refused := m.ask("refused", "refusals")
	if len(refused) == 0 {
		return
	}
	n := m.ledger.find(oneOf(m, refused...)["mid"])
	isSound := m.fault == "none" && !m.exposed
	n.dismissed = m.command("dismiss", n.mid, "", object{"mid": n.mid}) && isSound
	n.taken = true
}

func (m *model) expireOffline() {
	const life = 100
	m.flightMode(true)
	m.publish(oneOf(m, "a", "b"), life).never = "it has expired in flight mode"
	if oneOf(m, true, false, false) {
		m.restart()
	}
	time.Sleep(2 * life * time.Millisecond)
}

// loseAnswer leaves a client that cannot know whether a note was written.
func (m *model) loseAnswer() {
	m.settle()
	m.deaf.Store(true)
	n := m.publish(oneOf(m, "a", gatedKey), oneOf(m, 0, 300))
	m.linger()
	m.flightMode(true)
	m.gateOpen.Store(false)
	if oneOf(m, true, false, false) {
		m.restart()
	}
	if oneOf(m, true, false) {
		m.withdrawNote(n)
	}
}

func (m *model) changeRows(count int) {
	from := len(m.shop.written)
	for range count {
		m.shop.record(fmt.Sprint(m.id, "/", m.random.IntN(3), "/", m.random.IntN(8)), oneOf(m, "open", "open", "paid", ""))
		for _, v := range m.views {
			v.remember(m.shop.orders)
		}
	}
	m.shop.producer.Produce(m.shop.written[from:]...)
}

// stackLayers makes the client save a list several times, the last time into a store that breaks.
func (m *model) stackLayers() {
	m.calm()
	v := oneOf(m, m.views[:2]...)
	name := m.openList(v)
	for left := oneOf(m, 2, 3, 5); left > 0; left-- {
		m.changeRows(oneOf(m, 1, left, 3*left))
		m.shows(name, v.isCurrent)
		if left == 1 {
			m.setFault(m.chooseFault())
		}
		m.pause()
		m.resume()
	}
	if oneOf(m, true, false) {
		m.flightMode(true)
		m.restart()
		m.openList(v)
		m.linger()
	}
}

// readLayers saves a list in layers, folds them, and adds another. Then the app starts offline, with
// the old layers back in its store, as if their deletion had failed.
func (m *model) readLayers() {
	v := m.views[0]
	name := m.openList(v)
	earlier := map[string]string{}
	for _, count := range []int{60, 6, 2, 1, 60, 7} {
		m.changeRows(count)
		m.shows(name, v.isCurrent)
		m.pause()
		maps.Copy(earlier, m.entries())
		m.resume()
	}
	m.quit()
	left := m.entries()
	for file, text := range earlier {
		if left[file] == "" && strings.Contains(text, m.subject("rows", "")) {
			m.must(os.WriteFile(filepath.Join(m.options["store"].(string), file), []byte(text), 0o600))
		}
	}
	m.flightMode(true)
	m.launch(nil)
	m.showsStored(m.openList(v), m.shop.orders)
}

// openList returns the name of a list in the current tab, and opens it if need be.
func (m *model) openList(v *view) string {
	if m.tab.open[v] == "" {
		name := fmt.Sprint("list-", len(m.lists))
		m.lists[name], m.tab.open[v] = v, name
		m.command("list", name, v.subject, v.options)
	}
	return m.tab.open[v]
}

func (m *model) toggleList() {
	v := oneOf(m, m.views...)
	if name := m.tab.open[v]; name != "" {
		delete(m.tab.open, v)
		m.command("unsub", name, "", nil)
		return
	}
	m.openList(v)
}

func (m *model) chooseFault() object {
	kind := oneOf(m, "fail", "fail", "fail_late", "full", "vanish", "die")
	fault := object{"fault": kind, "after": m.random.IntN(oneOf(m, 3, 8, 20))}
	switch {
	case kind == "full":
		fault["bytes"] = oneOf(m, 0, 1000, 4000, 10000)
	case kind == "vanish" && m.needsResume:
		fault["fault"] = "none" // a new store without a token is nobody's, so its notes are not Anna's
	case strings.HasPrefix(kind, "fail"):
		fault["calls"] = oneOf(m, 1, 1, 2, 3, 6, 1_000_000)
	}
	return fault
}

func (m *model) expect(fault object) {
	m.fault = fault["fault"].(string)
	m.mayDie = m.mayDie || m.fault == "die"
	if m.fault != "none" {
		m.ledger.forgiveRepeats()
	}
}

func (m *model) setFault(fault object) {
	m.ledger.forgiveRepeats()
	m.fault = "changing" // an event of the last fault may still come
	m.mayDie = m.mayDie || fault["fault"] == "die"
	m.command("store", "", "", fault)
	m.expect(fault)
}

// breakStore also gives the store something to do, so that the fault strikes.
func (m *model) breakStore() {
	m.setFault(m.chooseFault())
	oneOf(m, m.publishSome, m.publishSome, m.withdraw, m.dismiss, m.mendNetwork, m.toggleList)()
}

// breakSending aims at the calls between a note's first write and its end, which only a connected
// client makes.
func (m *model) breakSending() {
	m.calm()
	m.shows(m.openList(m.views[0]), m.views[0].isCurrent)
	m.undecided.Store(oneOf(m, true, false, false))
	m.publishSome()
	m.setFault(m.chooseFault())
	m.publishSome()
	m.linger()
	if oneOf(m, true, false) {
		m.gateOpen.Store(!m.gateOpen.Load()) // a refused note that is sent again must show in Kafka
		m.restart()
	}
}

func (m *model) mendStore() {
	if m.mayDie {
		m.stop() // it may be dying at this moment
		m.launch(nil)
	}
	if m.fault != "none" {
		m.setFault(object{"fault": "none"})
	}
}

func (m *model) mendNetwork() {
	if m.deaf.Load() || m.mute.Load() {
		m.flightMode(true) // a connection that has lost bytes cannot go on
	}
	m.deaf.Store(false)
	m.mute.Store(false)
	m.flightMode(false)
	m.undecided.Store(false)
}

// reopenTab ends the current tab with the command crash or close, and opens another in its place.
func (m *model) reopenTab(end string, hidden bool) {
	m.ledger.forgiveRepeats()
	m.command(end, "", "", nil)
	if m.exposed {
		m.ledger.excuse()
	}
	m.openTab(&modelTab{number: m.tab.number, hidden: hidden}, nil)
}

// restart ends the app, or one of its tabs, and starts it again.
func (m *model) restart() {
	if len(m.tabs) > 1 && oneOf(m, true, true, false) {
		m.reopenTab(oneOf(m, "crash", "crash", "close"), oneOf(m, true, false, false))
	} else {
		oneOf(m, m.stop, m.stop, m.quit)()
		m.launch(oneOf(m, nil, m.chooseFault()))
	}
	m.openList(oneOf(m, m.views[0], oneOf(m, m.views...)))
}
