package phonetest

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

const modelSteps = 80

func modelSeeds(t *testing.T) (seeds []uint64) {
	from, to, _ := strings.Cut(cmp.Or(os.Getenv("TIDEWIRE_TEST_DEVICE_SEEDS"), "1-2"), "-")
	first, badFirst := strconv.ParseUint(from, 10, 32)
	last, badLast := strconv.ParseUint(cmp.Or(to, from), 10, 32)
	if badFirst != nil || badLast != nil || last < first {
		t.Fatal("TIDEWIRE_TEST_DEVICE_SEEDS must be a seed or a range, such as 7 or 1-50")
	}
	for seed := first; seed <= last; seed++ {
		seeds = append(seeds, seed)
	}
	return seeds
}

// A model uses an app as Anna does on a bad day. A seed chooses the steps (model_steps_test.go). The
// app's own timing is not controlled, so the model judges only by what the app has said.
type model struct {
	*handset
	ledger ledger
	shop   *shop
	views  []*view
	lists  map[string]*view // by the names under which they were opened
	random *rand.Rand       // of this step
	story  []string         // the steps, commands and events, for a failure

	needsResume bool // the app owes its client a resume, as after a login
	needsLogin  bool // the token was missing, so a new handle does as well as that resume
	isBens      bool // all clients know that Ben is logged in
	bensNote    int  // Ben's publish has this number.

	// These end with the app's process.
	tabs    []*modelTab
	tab     *modelTab // gets the commands
	heard   int       // events that were judged
	fault   string    // of the store
	mayDie  bool      // the store was told to end the process
	exposed bool      // the store has vanished, and the client may not have noticed yet
	hungAt  time.Time // of the latest call of the token function that may still hang
}

// A modelTab is one client. Only JavaScript has several on a store.
type modelTab struct {
	number  int
	paused  bool // by a call or by the last release
	hidden  bool
	handles []string         // their names
	open    map[*view]string // the names of its lists
	callers []*note          // what it has published
}

func runModel(t *testing.T, h *handset, seed uint64, tabs int) {
	m := &model{handset: h, ledger: ledger{author: h.user("anna"), hasTabs: tabs > 1}, shop: h.newShop("rows"), views: newViews(h),
		lists: map[string]*view{}, tabs: make([]*modelTab, tabs), random: rand.New(rand.NewPCG(seed, 0))}
	m.ledger.mayRace = tabs > 1 && h.options["locks"] == false
	defer func() {
		if t.Failed() {
			// These counts tell a client that has stopped from a node that does not answer.
			m.narrate("%d connections reached a node, %d WebSockets are open, and the app received %d bytes",
				m.dialed.Load(), m.sockets.Load(), m.received.Load())
			t.Logf("%s\nthe store has %v\nagain: TIDEWIRE_TEST_DEVICE_SEEDS=%d make phones PHONES=%s RUN=%s",
				strings.Join(m.story, "\n"), slices.Sorted(maps.Keys(m.entries())), seed, h.language, t.Name())
		}
	}()
	for _, v := range m.views {
		v.remember(nil)
	}
	m.changeRows(40)
	m.launch(nil)
	m.openList(m.views[0])
	for i := range uint64(modelSteps) {
		// Each step has its own numbers, so that the app's timing does not change the later steps.
		m.random = rand.New(rand.NewPCG(seed, i+1))
		s := chooseStep(m.random)
		m.narrate("step %d: %s", i+1, s.name)
		m.revive()
		m.tab = oneOf(m, m.tabs...)
		s.take(m)
		m.look()
	}
	m.finish()
	m.logOut()
}

// finish lets everything heal, then looks at what the next start finds without a network.
func (m *model) finish() {
	m.narrate("the end")
	m.stayInBackground()
	m.reopenAlone()
	m.workerEnds()
	m.publish("a", 0)
	m.settle()
	if !m.namesAnna() {
		m.t.Fatal("the store does not name its owner")
	}
	m.nobodyStarts()
	m.settle()
	if !m.hasPages() {
		m.logInLateWithQuota()
	}
	m.readLayers()
	m.untilRight("to have the refused publishes", func() error {
		return m.ledger.judgeRefusals(m.ask("refused", "refusals"))
	})
	m.settle()

	outcomes := map[string]int{}
	for _, n := range m.ledger.notes {
		outcomes[cmp.Or(n.refusal, n.never, "others")]++
		if n.replied {
			outcomes["with a reply"]++
		}
	}
	m.t.Logf("%d of %d publishes are in Kafka: %v", len(m.written()), len(m.ledger.notes), outcomes)
}

// settle ends all faults, and waits until the running app has made up for them.
func (m *model) settle() {
	m.calm()
	for _, tab := range m.tabs {
		for v, name := range tab.open {
			m.shows(name, v.isCurrent)
		}
		for _, n := range tab.callers {
			m.until("to answer the caller of "+n.mid, func() bool { return len(m.said(n.mid, "acked", "refused", "replied")) > 0 })
		}
	}
	m.awaitEmptyOutbox()
}

func (m *model) awaitEmptyOutbox() {
	m.untilRight("to empty its outbox", func() error {
		if waiting := m.look(); len(waiting) > 0 {
			return fmt.Errorf("%s still waits", waiting[0]["mid"])
		}
		wrong, missing := m.ledger.judge(m.written())
		m.must(wrong)
		if missing != nil {
			time.Sleep(time.Second) // reading Kafka is expensive
		}
		return missing
	})
}

// calm ends all faults. The client is told only what an app would tell it.
func (m *model) calm() {
	m.mendToken()
	m.mendStore()
	m.mendNetwork()
	m.eachTab(m.enterForeground)
}

// written returns Kafka's records of this app's notes.
func (m *model) written() []kafkatest.Record {
	return slices.DeleteFunc(kafkatest.ReadCommitted(m.t, m.backend.kafka.Brokers(), "notes"), func(r kafkatest.Record) bool {
		return !strings.HasPrefix("/notes/"+string(r.Key), m.subject("notes", ""))
	})
}

// launch starts the app. fault is that of its store, or nil.
func (m *model) launch(fault object) {
	m.app = startApp(m.t, m.language)
	m.ledger.launches++
	m.heard, m.fault, m.mayDie, m.hungAt = 0, "none", false, time.Time{}
	for i := range m.tabs {
		m.openTab(&modelTab{number: i}, fault)
		fault = nil
	}
}

func (m *model) openTab(tab *modelTab, fault object) {
	number := tab.number
	tab.open = map[*view]string{}
	m.tab, m.tabs[number] = tab, tab
	options := maps.Clone(m.options)
	if m.hasPages() {
		options["hidden"], options["hidden_ms"] = tab.hidden, 100
	}
	nodes := options["nodes"].([]string)
	first := (len(m.ledger.notes) + number) % len(nodes)
	options["nodes"] = slices.Concat(nodes[first:], nodes[:first])
	if fault != nil {
		options["faults"] = fault
		m.expect(fault)
	}
	m.narrate("  tab %d starts at n%d, store fault %s, hidden %v", number, first+1, text(fault), tab.hidden)
	if m.obey("client", "", "", options) && m.language != javaScript { // whose driver always listens
		m.obey("listen", lateReplies, "", nil)
	}
}

// stop kills the app.
func (m *model) stop() {
	m.ledger.forgiveRepeats()
	m.endProcess()
}

func (m *model) endProcess() {
	m.kill()
	m.listen()
	m.narrate("  the process has ended")
	if m.exposed {
		m.ledger.excuse()
	}
	m.exposed = false
}

// quit closes the clients first, at which they must notice that their store has vanished.
func (m *model) quit() {
	isSound := m.fault == "none"
	m.eachTab(func() { m.command("close", "", "", nil) })
	m.exposed = m.exposed && !isSound
	m.endProcess()
}

func (m *model) hasEnded() bool {
	select {
	case <-m.ended:
		return true
	default:
		return false
	}
}

// revive starts the app again if its store has ended it.
func (m *model) revive() {
	if m.hasEnded() && m.mayDie {
		m.stop()
		m.launch(nil)
	}
}

func (m *model) eachTab(f func()) {
	current := m.tab
	for _, m.tab = range m.tabs {
		f()
	}
	m.tab = current
}

// command is obey with a line in the story.
func (m *model) command(verb, name, subject string, options object) bool {
	shown := maps.Clone(options)
	delete(shown, "data")
	delete(shown, "headers")
	m.narrate("  tab %d > %s %s %s %s", m.tab.number, verb, name, subject, text(shown))
	return m.obey(verb, name, subject, options)
}

// obey gives a command to the current tab, and reports whether the app has lived to its end.
func (m *model) obey(verb, name, subject string, options object) (done bool) {
	withTab := object{"tab": m.tab.number}
	maps.Copy(withTab, options)
	m.tell(verb, name, subject, withTab)
	wait.Until(m.t, waitTime, func() bool {
		m.app.mu.Lock()
		defer m.app.mu.Unlock()
		done = m.commands == 0
		return done || m.hasEnded()
	}, func() string { return verb + " hangs\n" + m.tail() })
	m.listen()
	if !done && !m.mayDie {
		m.t.Fatalf("the app has crashed\n%s", m.tail())
	}
	return done
}

// ask returns the pending or the refused publishes of the current tab.
func (m *model) ask(verb, answer string) []object {
	name := fmt.Sprint("tab-", m.tab.number)
	if !m.obey(verb, name, "", nil) {
		return nil
	}
	return m.latest(name, answer).letters()
}

// look lets all tabs show their publishes, and returns the pending ones.
func (m *model) look() (waiting []object) {
	m.eachTab(func() {
		waiting = append(waiting, m.ask("pending", "pending")...)
		m.ask("refused", "refusals")
	})
	return waiting
}

// listen judges the events that are new.
func (m *model) listen() {
	m.app.mu.Lock()
	all := m.events
	m.app.mu.Unlock()
	for ; m.heard < len(all); m.heard++ {
		e := all[m.heard]
		if isNews(e, all[:m.heard]) {
			m.narrate("      < %s %s %s", e.Name, e.What, gist(e))
		}
		if m.isBens && (len(e.records()) > 0 || slices.ContainsFunc(e.letters(), m.isOfAnnasStore) || e.What == "replied") {
			m.t.Fatalf("Ben sees what is Anna's: %v", e)
		}
		switch e.What {
		case "snapshot":
			m.must(m.lists[e.Name].wasTrue(e))
		case "hangs":
			m.hungAt = time.Now()
		case "vanished":
			m.vanished()
		default:
			m.must(m.ledger.hear(e))
		}
	}
}

func (m *model) vanished() {
	m.exposed = true
	m.ledger.excuse() // what the client still shows is owed again at the next look
	if m.fault == "vanish" {
		m.fault = "none"
	}
}

func (m *model) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) narrate(format string, args ...any) {
	m.story = append(m.story, fmt.Sprintf(format, args...))
}

// isNews reports whether an event says something else than the last one of its kind.
func isNews(e event, earlier []event) bool {
	for _, before := range slices.Backward(earlier) {
		if before.Name == e.Name && before.What == e.What {
			return gist(before) != gist(e)
		}
	}
	return true
}

// gist returns an event's fields without the contents of records.
func gist(e event) string {
	var words []string
	if e.What == "snapshot" {
		words = append(words, fmt.Sprint(len(e.records()), " rows"))
	}
	for _, fields := range append(e.letters(), e.Fields) {
		for _, name := range []string{"mid", "code", "message", "error"} {
			if word, ok := fields[name].(string); ok {
				words = append(words, word)
			}
		}
		for _, name := range []string{"stored", "live", "ok"} {
			if fields[name] == false {
				words = append(words, "(not "+name+")")
			}
		}
	}
	return strings.Join(words, " ")
}
