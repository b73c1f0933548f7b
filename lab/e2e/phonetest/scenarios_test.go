package phonetest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// notForPhones are the scenarios of what these clients do in another way, by their numbers or names.
var notForPhones = map[string]string{
	"06":             "they do not check prev: the node reports each loss as a gap",
	"17 24 27 30 31": "a client is one user, whose token comes from a function",
	"32 36 42 76 81": "subscriptions that overlap get a connection each",
	"35 40":          "they keep looking for a node that is new enough, and report each old one",

	"98-a-hold-after-another-user": "they connect again when a node names another user: see hold-after-a-logout",
	"95-earlier-after-a-reload":    "they have no storage: the app saves a cursor, and earlier starts at its resume",
}

// TestScenarios runs the scenarios of all clients (clients/README.md), and those for phones.
func TestScenarios(t *testing.T) {
	t.Parallel()
	common, _ := filepath.Glob(testdata + "/protocol/*.txt")
	own, _ := filepath.Glob(testdata + "/phones/scenarios/*.txt")
	if len(common) < 44 || len(own) == 0 {
		t.Fatalf("scenarios are missing: there are %d and %d", len(common), len(own))
	}
	forEachLanguage(t, func(t *testing.T, l language) {
		a := startApp(t, l) // one for all, because a JVM takes long to start
		for _, file := range slices.Concat(common, own) {
			name := strings.TrimSuffix(filepath.Base(file), ".txt")
			passed := t.Run(name, func(t *testing.T) {
				for numbers, why := range notForPhones {
					if numbers == name || slices.Contains(strings.Fields(numbers), name[:2]) {
						t.Skip(why)
					}
				}
				if l == "dart" && name == "request-cancelled" {
					t.Skip("a future cannot be cancelled")
				}
				script, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				play(t, a, string(script))
			})
			if !passed {
				a.kill()
				a = startApp(t, l)
			}
		}
	})
}

// A scenario is a script that is being played.
type scenario struct {
	t       *testing.T
	app     *app
	lines   []string // those that are left
	vars    variables
	nodes   map[string]*scriptedNode
	folder  string // for stores
	store   string // the directory of the latest store
	key     string // the storeKey of the latest client
	hasApp  bool   // the app has a client
	taken   map[string]int
	lists   map[string]*expectedList
	verbs   map[string]string // the first command of each name
	storage map[string]string // the last subscription with each storage, subject and filter
	step    time.Time         // when the last line began
	stalled bool              // the machine stood still, so the client's timers may have been first

	hadKeyless bool // The store had entries without a key at the line `store keyless noted`.
}

var (
	nodeName = regexp.MustCompile(`(?m)^(n\d+) |(?:\$addr:|"nodes":\[")(n\d+)`)
	afterMS  = regexp.MustCompile(`^(.*?) ?after (\d+)$`)
)

func play(t *testing.T, a *app, script string) *scenario {
	a.mu.Lock()
	a.t, a.events = t, nil
	a.mu.Unlock()
	s := &scenario{t: t, app: a, vars: variables{}, nodes: map[string]*scriptedNode{}, folder: t.TempDir(),
		taken: map[string]int{}, lists: map[string]*expectedList{}, storage: map[string]string{}, verbs: map[string]string{}}
	for _, m := range nodeName.FindAllStringSubmatch(script, -1) {
		if name := m[1] + m[2]; s.nodes[name] == nil {
			s.nodes[name] = newScriptedNode(t)
			s.vars["$addr:"+name] = s.nodes[name].URL
		}
	}
	s.lines = slices.DeleteFunc(strings.Split(withJWTs(script), "\n"), func(l string) bool { return l == "" || l[0] == '#' })
	for len(s.lines) > 0 {
		line, begun := s.lines[0], time.Now()
		s.lines = s.lines[1:]
		if err := s.do(line); err != nil {
			t.Fatalf("%.200s (%d lines before the end)\n%v\n%s", line, len(s.lines), err, a.tail())
		}
		s.step = begun
	}
	before := map[string][]event{}
	for name := range s.taken {
		before[name] = a.said(name)
	}
	s.close()
	for name, events := range before {
		if more := events[s.taken[name]:]; len(more) > 0 && !s.mayGoUnnamed(more[0]) {
			t.Errorf("at the end there was another event: %v", more[0])
		}
	}
	return s
}

// mayGoUnnamed reports whether a scenario needs no line for an event. Lists and holds report states.
// The scenarios of all clients do not say what a closed one tells the caller of a stored request.
func (s *scenario) mayGoUnnamed(e event) bool {
	isStoredRequest := s.verbs[e.Name] == "request" && e.Fields["code"] == "stored"
	return s.lists[e.Name] != nil || e.What == "held" || e.Name == "client" || isStoredRequest
}

// nextIs reports whether the next line starts with these words.
func (s *scenario) nextIs(words string) bool {
	return len(s.lines) > 0 && strings.HasPrefix(s.lines[0], words)
}

func (s *scenario) parse(text string) (o object) {
	if err := json.Unmarshal([]byte(cmp.Or(text, "{}")), &o); err != nil {
		s.t.Fatalf("%s: %v", text, err)
	}
	return o
}

func (s *scenario) do(line string) error {
	who, rest, _ := strings.Cut(line, " ")
	what, rest, _ := strings.Cut(rest, " ")
	switch {
	case who == "shared": // These clients give subscriptions that overlap a connection each.
	case who == "separate":
		return s.do(what + " " + rest)
	case who == "app" && what == "reads": // One stream has both events and records, so the app has been reading all along.
	case who == "wait":
		ms, err := strconv.Atoi(what)
		time.Sleep(time.Duration(ms) * time.Millisecond) // the scenario says so
		s.stalled = s.stalled || time.Since(s.step) > time.Duration(ms)*time.Millisecond+2*time.Second
		return err
	case who == "client" && what == "denied":
		return s.denied(s.parse(rest))
	case who == "client" && what == "failed":
		return s.failed(s.parse(rest))
	case who == "client" && what == "faultless":
		if errs := s.app.said("client", "error"); len(errs) > 0 {
			return fmt.Errorf("the app got %v", errs[0])
		}
	case who == "client" && what == "refused":
		return s.refusedWithoutKey(s.parse(rest))
	case who == "client":
		s.connect(s.parse(what + rest))
	case who == "unkey":
		into := cmp.Or(strings.TrimPrefix(rest, "into "), what)
		return unkey(filepath.Join(s.folder, what), filepath.Join(s.folder, into))
	case line == "app logout" || line == "app logout refused":
		s.command("logout", "logout")
		return s.expect("logout", "logged_out", object{"ok": rest == ""})
	case who == "token" && what != "hangs":
		return s.setToken(what)
	case who == "store":
		return s.inStore(what, rest)
	case who == "outbox":
		s.awaitOutbox(s.parse(what + rest))
	case who == "requests":
		s.awaitRequests(s.parse(what + rest))
	case what == "held":
		s.awaitHeld(who, s.parse(rest))
	case who == "app" && what == "begins":
		verb, name, _ := strings.Cut(rest, " ")
		s.app.tell(verb, name, "", object{"wait": false})
	case who == "app" && what == "fills":
		s.fillOutbox(rest)
	case who == "app" && what == "lists":
		return s.openLists(rest)
	case who == "app":
		s.command(what, rest)
	case s.nodes[who] != nil:
		return s.node(who, what, rest)
	case s.lists[who] != nil:
		return s.lists[who].expect(s, who, what, s.parse(rest))
	default:
		return s.expect(who, what, s.parse(rest))
	}
	return nil
}

func (s *scenario) connect(o object) {
	s.close()
	// An error of the previous client must not satisfy a later line, which would then no longer wait.
	s.taken["client"] = len(s.app.said("client"))
	names := slices.Sorted(maps.Keys(s.nodes))
	if chosen, ok := o["nodes"].([]any); ok {
		names = nil
		for _, name := range chosen {
			names = append(names, name.(string))
		}
	}
	var urls []string
	for _, name := range names {
		urls = append(urls, s.nodes[name].URL)
	}
	o["nodes"], o["backoff_ms"] = urls, 20
	if name, ok := o["store"].(string); ok {
		s.store = filepath.Join(s.folder, name)
		o["store"], o["store_bytes"] = s.store, cmp.Or[any](o["store_bytes"], storeBytes)
		s.key = cmp.Or[any](o["key"], name).(string)
		o["key"] = s.key
	}
	if faults, ok := o["faults"].(object); ok && faults["entry"] != nil {
		faults["entry"] = s.fileName(faults["entry"].(string))
	}
	if o["token_file"] == true {
		o["token_file"] = s.tokenFile()
	}
	s.app.do("client", "", "", o)
	s.hasApp = true
}

func (s *scenario) close() {
	if s.hasApp {
		s.app.do("close", "", "", nil)
	}
	s.hasApp = false
}

func (s *scenario) command(verb, rest string) {
	if verb == "close" {
		s.close()
		return
	}
	if !s.hasApp {
		s.connect(object{})
	}
	name, rest, _ := strings.Cut(rest, " ")
	subject, rest, _ := strings.Cut(rest, " ")
	o := s.parse(rest)
	if verb == "list" || o["state"] == true {
		verb, s.lists[name] = "list", &expectedList{states: []state{nil}, began: time.Now()}
	}
	if o["storage"] != nil { // the cursor is the app's: it resumes after the last event that it has got
		key := text([]any{o["storage"], subject, o["filter"]})
		for _, e := range s.app.said(s.storage[key], "msg", "live", "recovered", "gap") {
			o["resume"] = e.Fields["at"]
		}
		s.storage[key] = name
	}
	if verb == "more" || o["list"] != nil {
		// The driver looks only if a line asks for it, because another listener makes a refused list ask again.
		asks := regexp.MustCompile(`^` + regexp.QuoteMeta(name) + ` (paged|acked) .*"values"`)
		o["latest"] = slices.ContainsFunc(s.lines, asks.MatchString)
	}
	s.taken[name] += 0
	s.verbs[name] = cmp.Or(s.verbs[name], verb)
	s.app.do(verb, name, subject, o)
}

// openLists opens a number of lists under a prefix, as in "60 /k".
func (s *scenario) openLists(rest string) error {
	number, prefix, _ := strings.Cut(rest, " ")
	count, err := strconv.Atoi(number)
	for i := range count {
		s.app.tell("list", fmt.Sprint("list-", i), fmt.Sprint(prefix, "/", i, "/*"), nil)
	}
	return err
}

func (s *scenario) next(name string) event {
	s.app.until("to say more of "+name, func() bool { return len(s.app.said(name)) > s.taken[name] })
	s.taken[name]++
	return s.app.said(name)[s.taken[name]-1]
}

func (s *scenario) expect(name, what string, want object) error {
	if what == "silent" {
		if more := s.app.said(name)[s.taken[name]:]; len(more) > 0 {
			return fmt.Errorf("the app got %v", more[0])
		}
		return nil
	}
	got := s.next(name)
	if got.What != what {
		return fmt.Errorf("the app got %v", got)
	}
	if name == "warnings" {
		return s.vars.match(want, got.Fields)
	}
	for _, untold := range []string{"node", "previous", "lost"} {
		delete(want, untold)
	}
	if want["text"] != nil {
		want["data"] = want["text"]
	} else if want["b64"] != nil {
		want["data"] = object{"b64": want["b64"]}
	}
	delete(want, "text")
	delete(want, "b64")
	return s.vars.match(want, got.Fields)
}

// denied waits for an error of the client. It also reports others, such as broken connections.
func (s *scenario) denied(want object) error {
	for begun := time.Now(); time.Since(begun) < waitTime; {
		if got := s.next("client"); got.What == "error" && s.vars.match(want, got.Fields) == nil {
			return nil
		}
	}
	return errNever
}

// failed waits for the client's error about a publish. These clients also report those that are kept as refused, so it
// skips the errors with another mid.
func (s *scenario) failed(want object) error {
	if want["text"] != nil {
		want["data"] = want["text"]
		delete(want, "text")
	}
	for begun := time.Now(); time.Since(begun) < waitTime; {
		if got := s.next("client"); got.What == "error" && got.Fields["mid"] == want["mid"] {
			return s.vars.match(want, got.Fields)
		}
	}
	return errNever
}

var errNever = errors.New("it never happened")

func receive[T any](from <-chan T) (v T, err error) {
	select {
	case v = <-from:
		return v, nil
	case <-time.After(waitTime):
		return v, errNever
	}
}

func (s *scenario) node(name, what, rest string) (err error) {
	least := 0
	if m := afterMS.FindStringSubmatch(rest); m != nil {
		rest = m[1]
		least, _ = strconv.Atoi(m[2]) // they are digits
	}
	notSooner := func(at, since time.Time) error {
		if took := at.Sub(since); least > 0 && !s.stalled && took < time.Duration(least-2)*time.Millisecond {
			return fmt.Errorf("it came after %v", took)
		}
		return nil
	}
	n := s.nodes[name]
	switch what {
	case "accept":
		if n.conn, err = receive(n.Accepted); err != nil {
			return err
		}
		return notSooner(n.conn.AcceptedAt, s.step)
	case "returns":
		spoke := n.conn.SpokeAt
		if n.conn, err = receive(n.Accepted); err != nil {
			return err
		}
		return notSooner(n.conn.AcceptedAt, spoke)
	case "unvisited":
		if len(n.Accepted) > 0 {
			return errors.New("the client has connected")
		}
	case "forbids":
		return n.forbid(s.t.Context(), s.parse(rest))
	case "refuse":
		status, err := strconv.Atoi(rest)
		n.refusal.Store(int64(status))
		return err
	case "ping":
		ctx, cancel := context.WithTimeout(s.t.Context(), waitTime)
		defer cancel()
		return n.conn.WS.Ping(ctx) // It waits for a pong with the same payload.
	case "page":
		return n.givePage(s.parse(rest))
	case "asked":
		if n.asked, err = receive(n.earlier); err != nil {
			return err
		}
		return s.vars.match(s.parse(rest), n.asked.query)
	case "answers":
		n.asked.answer <- s.parse(rest)
	case "welcome":
		w := object{"op": "welcome", "version": 1, "node": name, "session": "s", "heartbeat_ms": 300000, "max_frame_bytes": 1 << 20, "auth": "none",
			"now": time.Now().UnixMilli()}
		maps.Copy(w, s.parse(rest))
		n.send(s.t.Context(), text(s.vars.fill(w)))
	case "<":
		if strings.HasPrefix(rest, "{") {
			rest = text(s.vars.fill(s.parse(rest)))
		}
		n.send(s.t.Context(), rest)
	case ">", ">~":
		patterns := []object{s.parse(rest)}
		for prefix := name + " >~ "; what == ">~" && s.nextIs(prefix); s.lines = s.lines[1:] {
			patterns = append(patterns, s.parse(s.lines[0][len(prefix):]))
		}
		for len(patterns) > 0 {
			got, err := receive(n.conn.Ops)
			if err != nil {
				return err
			}
			if patterns, err = s.without(patterns, got.Op); err != nil {
				return err
			}
			if err := notSooner(got.At, n.conn.SpokeAt); err != nil {
				return err
			}
		}
	case "cut", "close":
		if len(n.conn.Ops) > 0 {
			return fmt.Errorf("the client had sent more: %s", text((<-n.conn.Ops).Op))
		}
		if what == "cut" {
			return n.conn.WS.CloseNow()
		}
		code, reason, _ := strings.Cut(rest, " ")
		status, err := strconv.Atoi(code)
		_ = n.conn.WS.Close(websocket.StatusCode(status), reason) // the client need not answer
		return err
	case "closed":
		at, err := receive(n.conn.Closed)
		return cmp.Or(err, notSooner(at, n.conn.SpokeAt))
	default:
		return errors.New("no such line")
	}
	return nil
}

// without removes the pattern that an op fits.
func (s *scenario) without(patterns []object, op any) ([]object, error) {
	var wrong []error
	for i, p := range patterns {
		vars := maps.Clone(s.vars)
		err := vars.matchOp(p, op)
		if err == nil {
			s.vars = vars
			return slices.Delete(patterns, i, i+1), nil
		}
		wrong = append(wrong, err)
	}
	return nil, fmt.Errorf("the client sent %s: %w", text(op), errors.Join(wrong...))
}
