package tidewire_test

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// The scenarios are the same for all clients (clients/README.md). Those in testdata are for this one alone.
func TestScenarios(t *testing.T) {
	files, err := filepath.Glob("../../testdata/protocol/*.txt")
	if err != nil || len(files) < 20 {
		t.Fatalf("the scenarios are missing: %d files, %v", len(files), err)
	}
	own, _ := filepath.Glob("testdata/*.txt")
	for _, file := range append(files, own...) {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if needsStore.Match(text) {
				t.Skip("this client stores no publishes")
			}
			if needsListPublish.Match(text) {
				t.Skip("this client does not publish through a list")
			}
			if needsDeadline.Match(text) {
				t.Skip("this client gives publishes no deadline")
			}
			play(t, string(text))
		})
	}
}

func play(t *testing.T, text string) {
	simnet.Bubble(t, func(t *testing.T) {
		r := &scenario{
			t: t, lines: strings.Split(forOthers.ReplaceAllString(text, ""), "\n"), vars: map[string]any{}, nodes: map[string]*scriptedNode{},
			stores: map[string]memoryStore{}, events: map[string]chan appEvent{"client": make(chan appEvent, 100), "warnings": make(chan appEvent, 100)}, subs: map[string]chan *tidewire.Subscription{},
			lists: map[string]*scriptedList{}, holds: map[string]*tidewire.Hold{}, returned: map[string]chan struct{}{},
		}
		r.run()
	})
}

// appEvent is an event that the application gets, in the words of the protocol.
type appEvent struct {
	kind string
	what any // as encoding/json decodes it
}

// memoryStore is a VectorStore.
type memoryStore map[string]tidewire.Vector

func (m memoryStore) Load(_ context.Context, key string) (tidewire.Vector, error) { return m[key], nil }
func (m memoryStore) Save(_ context.Context, key string, v tidewire.Vector) error {
	m[key] = v
	return nil
}

type scenario struct {
	t        *testing.T
	lines    []string
	vars     map[string]any
	nodes    map[string]*scriptedNode
	names    []string
	stores   map[string]memoryStore
	client   *tidewire.Client
	events   map[string]chan appEvent               // by name of the subscription or publish
	subs     map[string]chan *tidewire.Subscription // one slot each, filled when the node has accepted it
	returned map[string]chan struct{}               // Each is closed when its call of Subscribe has returned.
	lists    map[string]*scriptedList
	holds    map[string]*tidewire.Hold
	wg       sync.WaitGroup
	stop     context.CancelFunc
	ctx      context.Context
	step     time.Time // when the last line began
}

var (
	nodeName         = regexp.MustCompile(`(?m)^(n\d+) |\$addr:(n\d+)`)
	needsStore       = regexp.MustCompile(`(?m)^client .*"store":`)
	needsDeadline    = regexp.MustCompile(`(?m)^app pub .*"expires_ms":`)
	needsListPublish = regexp.MustCompile(`(?m)^app pub .*"list":`)
	// This client shares a sub, so it drops the word `shared`, and the lines for clients that do not.
	forOthers = regexp.MustCompile(`(?m)^shared |^separate .*`)
	afterMS   = regexp.MustCompile(`^(.*?) ?after (\d+)$`)
)

func (r *scenario) run() {
	r.ctx, r.stop = context.WithCancel(context.Background())
	for _, m := range nodeName.FindAllStringSubmatch(strings.Join(r.lines, "\n"), -1) {
		if name := m[1] + m[2]; r.nodes[name] == nil {
			r.nodes[name] = newScriptedNode(r.t, name)
			r.names = append(r.names, name)
		}
	}
	slices.Sort(r.names)
	defer func() {
		r.stop()
		if r.client != nil {
			r.client.Close()
		}
		r.wg.Wait()
	}()
	for i := 0; i < len(r.lines); i++ {
		line := r.lines[i]
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		at := i + 1
		patterns := []string{}
		for strings.Contains(line, " >~ ") && i+1 < len(r.lines) && strings.Contains(r.lines[i+1], " >~ ") {
			i++
			_, p, _ := strings.Cut(r.lines[i], " >~ ")
			patterns = append(patterns, p)
		}
		begun := time.Now() // the client may react to this line before it has ended
		if err := r.do(line, patterns); err != nil {
			r.t.Fatalf("line %d: %s\n%v", at, line, err)
		}
		r.step = begun
	}
	if r.client != nil {
		r.client.Close()
	}
	r.stop()
	r.wg.Wait()
	for name, told := range r.events {
		for len(told) > 0 {
			if got := <-told; got.kind != "closed" && name != "client" {
				r.t.Fatalf("at the end %s got another event: %+v", name, got)
			}
		}
	}
}

func (r *scenario) do(line string, also []string) error {
	who, rest, _ := strings.Cut(line, " ")
	what, rest, _ := strings.Cut(rest, " ")
	switch {
	case who == "client" && what != "denied":
		return r.make(strings.TrimPrefix(line, "client "))
	case who == "app":
		// Subscribe waits in a goroutine. The client must know of it before the next line.
		defer synctest.Wait()
		return r.app(what, rest)
	case who == "requests":
		return r.requests(strings.TrimPrefix(line, "requests "))
	case r.holds[who] != nil && what == "held":
		return r.held(r.holds[who], rest)
	case who == "wait":
		ms, err := strconv.Atoi(what)
		time.Sleep(time.Duration(ms) * time.Millisecond) // the scenario says so
		return err
	case r.nodes[who] != nil:
		return r.node(r.nodes[who], what, rest, also)
	case r.lists[who] != nil && (what == "shows" || what == "has"):
		return r.shows(r.lists[who], rest)
	case r.lists[who] != nil && (what == "stale" || what == "fresh"):
		return r.lists[who].checkFreshness(what, rest)
	case r.events[who] != nil:
		return r.expect(who, what, rest)
	}
	return fmt.Errorf("nobody is called %s", who)
}

func (r *scenario) expect(who, kind, rest string) error {
	select {
	case got := <-r.events[who]:
		if got.kind != kind {
			return fmt.Errorf("%s got %s %v", who, got.kind, got.what)
		}
		return r.match(rest, got.what, false)
	case <-time.After(20 * time.Second):
		return fmt.Errorf("never: %s %s", who, kind)
	}
}

func (r *scenario) match(pattern string, value any, exact bool) error {
	var p any
	if err := json.Unmarshal([]byte(cmp.Or(pattern, "{}")), &p); err != nil {
		return err
	}
	matcher := scenariotest.Matcher{Vars: r.vars}
	if exact {
		return matcher.MatchOp(p, plain(value))
	}
	return matcher.Match(p, plain(value))
}

func (r *scenario) tell(name, kind string, what any) {
	select {
	case r.events[name] <- appEvent{kind, plain(what)}:
	default:
		r.t.Errorf("%s got more than 100 events", name)
	}
}

func (r *scenario) make(text string) error {
	var o struct {
		Nodes, Tokens  []string
		Token, Replies string
	}
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	cfg := tidewire.Config{InOrder: true, Token: o.Token, Replies: o.Replies, BackoffBase: time.Millisecond, BackoffMax: 20 * time.Millisecond}
	cfg.HTTPClient = &http.Client{Transport: simnet.Transport{}}
	for _, name := range slices.Concat(o.Nodes, r.names)[:cmp.Or(len(o.Nodes), len(r.names))] {
		cfg.Nodes = append(cfg.Nodes, r.nodes[name].URL)
	}
	if len(o.Tokens) > 0 {
		var mu sync.Mutex
		cfg.TokenSource = func(context.Context) (string, error) {
			mu.Lock()
			defer mu.Unlock()
			token := o.Tokens[0]
			if len(o.Tokens) > 1 {
				o.Tokens = o.Tokens[1:]
			}
			return token, nil
		}
	}
	cfg.OnState = func(s tidewire.State) {
		if e := (*tidewire.Error)(nil); errors.As(s.Err, &e) && e.Code == tidewire.CodeUnauthenticated {
			r.tell("client", "denied", map[string]any{"code": e.Code})
		}
	}
	warnings := r.events["warnings"]
	cfg.OnWarning = func(text string) { warnings <- appEvent{"next", map[string]any{"text": text}} }
	client, err := tidewire.New(cfg)
	r.client = client
	return err
}

func (r *scenario) app(what, rest string) error {
	if r.client == nil {
		if err := r.make("{}"); err != nil {
			return err
		}
	}
	name, rest, _ := strings.Cut(rest, " ")
	subject, text, _ := strings.Cut(rest, " ")
	text = cmp.Or(text, "{}")
	switch what {
	case "close":
		if err := r.client.Close(); !errors.Is(err, tidewire.ErrUnanswered) {
			return err
		}
		return nil
	case "begins": // Only this client's own tests have the line, always for Close.
		r.events[subject] = make(chan appEvent, 1)
		r.wg.Go(func() { r.tell(subject, "ended", map[string]any{"error": fmt.Sprint(r.client.Close())}) })
		return nil
	case "reads": // Live is an item like a record, so the application has been reading from the start.
		return nil
	case "unsub":
		if r.lists[name] != nil {
			r.lists[name].cancel()
			return nil
		}
		s := <-r.subs[name]
		return s.Close()
	case "sub":
		return r.subscribe(name, subject, text)
	case "list":
		return r.list(name, subject, text)
	case "more":
		r.more(name)
		return nil
	case "earlier":
		return r.earlier(name, subject, text)
	case "drops":
		r.holds[name].Close()
		return nil
	}
	m, err := messageOf(text)
	if err != nil {
		return err
	}
	switch what {
	case "pub":
		return r.publish(name, subject, text, m)
	case "request":
		r.request(name, subject, m)
		return nil
	case "holds":
		r.holds[name], err = r.client.Hold(subject, m.Value)
		return err
	case "sets":
		return r.holds[name].Set(m.Value)
	}
	return fmt.Errorf("unknown: app %s", what)
}

func (r *scenario) subscribe(name, subject, text string) error {
	var o struct {
		History    int
		Last       int
		Resume     tidewire.Vector
		ConflateMS int64 `json:"conflate_ms"`
		Storage    string
		Since      int64
		SinceMS    int64 `json:"since_ms"`
		State      bool
		Filter     string
		Left       bool
	}
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	opts := tidewire.SubOptions{State: o.State, Filter: o.Filter, Left: o.Left, History: o.History, Resume: o.Resume, Conflate: time.Duration(o.ConflateMS) * time.Millisecond}
	opts.Last = o.Last
	opts.SinceAgo = time.Duration(o.SinceMS) * time.Millisecond
	if o.Since != 0 {
		opts.Since = time.UnixMilli(o.Since)
	}
	if o.Storage != "" {
		if r.stores[o.Storage] == nil {
			r.stores[o.Storage] = memoryStore{}
		}
		opts.Store = r.stores[o.Storage]
	}
	client, accepted := r.client, make(chan *tidewire.Subscription, 1)
	r.events[name], r.subs[name] = make(chan appEvent, 100), accepted
	returned := make(chan struct{})
	r.returned[name] = returned
	r.wg.Go(func() {
		s, err := client.Subscribe(r.ctx, subject, opts)
		close(returned)
		if err != nil {
			r.ended(name, err)
			return
		}
		accepted <- s
		for {
			item, err := s.Next(r.ctx)
			if err != nil {
				r.ended(name, err)
				return
			}
			r.item(name, s, item)
		}
	})
	return nil
}

func (r *scenario) ended(name string, err error) {
	var refused *tidewire.Error
	var unsubbed *tidewire.UnsubscribedError
	switch {
	case errors.As(err, &refused):
		r.tell(name, "denied", map[string]any{"code": refused.Code})
	case errors.As(err, &unsubbed):
		r.tell(name, "denied", map[string]any{"code": unsubbed.Reason})
	case errors.Is(err, tidewire.ErrClosed):
		r.tell(name, "closed", map[string]any{})
	case r.ctx.Err() == nil:
		r.t.Errorf("%s: %v", name, err)
	}
}

func (r *scenario) item(name string, s *tidewire.Subscription, item tidewire.Item) {
	tell := func(kind string, fields map[string]any) { r.tell(name, kind, withProgress(fields, s)) }
	switch item := item.(type) {
	case *tidewire.Record:
		tell("msg", asMsg(item))
	case *tidewire.Live:
		tell("live", map[string]any{})
	case *tidewire.Resumed:
		tell("recovered", map[string]any{"node": item.Node, "previous": item.Previous, "at": item.At})
	case *tidewire.Gap:
		lost := []any{}
		for _, l := range item.Lost {
			lost = append(lost, map[string]any{"partition": l.Partition, "from": []uint64{l.From.Epoch, l.From.Seqno}, "to": []uint64{l.To.Epoch, l.To.Seqno}})
		}
		tell("gap", map[string]any{"reason": item.Reason, "at": item.At, "lost": lost})
	}
}

func asMsg(item *tidewire.Record) map[string]any {
	m := map[string]any{"subject": item.Subject, "pos": item.Position, "ts": item.Time.UnixMilli()}
	switch {
	case item.Null:
		m["null"] = true
		if item.Left {
			m["left"] = true
		}
	case item.Data != nil:
		m["data"] = item.Data
	case item.Text != nil:
		m["text"] = *item.Text
	default:
		m["b64"] = item.Bytes
	}
	headers := map[string]any{}
	for k, v := range item.Headers {
		headers[k] = string(v)
		if !utf8.Valid(v) {
			headers[k] = map[string]any{"b64": v}
		}
	}
	m["headers"] = headers
	return m
}

func messageOf(text string) (m tidewire.Message, err error) {
	var o struct {
		Data     json.RawMessage
		Text     *string
		B64      *string
		Headers  map[string]string
		Ack, Mid string
		After    string
		ReplyMS  int64 `json:"reply_ms"`
	}
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return m, err
	}
	m = tidewire.Message{Value: tidewire.Null(), Headers: o.Headers, Ack: tidewire.Ack(o.Ack), Mid: o.Mid, After: o.After}
	m.ReplyWithin = time.Duration(o.ReplyMS) * time.Millisecond
	switch {
	case o.Data != nil:
		m.Value = tidewire.JSON(o.Data)
	case o.Text != nil:
		m.Value = tidewire.Text(*o.Text)
	case o.B64 != nil:
		b, err := base64.StdEncoding.DecodeString(*o.B64)
		if err != nil {
			return m, err
		}
		m.Value = tidewire.Bytes(b)
	}
	return m, nil
}

func (r *scenario) publish(name, subject, text string, m tidewire.Message) error {
	var o struct {
		Follows  string
		Blocking bool
	}
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	r.events[name] = make(chan appEvent, 100)
	client, subscribed := r.client, r.returned[o.Follows]
	result := func(ctx context.Context) (tidewire.Acked, error) {
		if subscribed != nil {
			<-subscribed
		}
		return client.Publish(ctx, subject, m)
	}
	if subscribed == nil && !o.Blocking {
		pending, err := client.PublishAsync(subject, m)
		if err != nil {
			return err
		}
		result = pending.Wait
	}
	r.wg.Go(func() {
		acked, err := result(context.Background()) // ends with the client
		if err != nil {
			r.refused(name, err)
			return
		}
		r.tell(name, "acked", acked)
	})
	return nil
}

func (r *scenario) refused(name string, err error) {
	var refused *tidewire.Error
	switch {
	case errors.Is(err, tidewire.ErrUncertain):
		r.tell(name, "refused", map[string]any{"code": "uncertain"})
	case errors.As(err, &refused):
		r.tell(name, "refused", map[string]any{"code": refused.Code})
	case errors.Is(err, tidewire.ErrClosed):
		r.tell(name, "refused", map[string]any{"code": "closed"})
	default:
		r.t.Errorf("%s: %v", name, err)
	}
}
