package deploytest

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

// An example shows what a block of settings does. It is a block of text below the line `<!-- example -->`, in any
// page. TestExamples starts a node with the last ```ini block above it, and carries out each line:
//
//	produce to members: anna/billing = {}          A backend writes a record.
//	delete from members: anna/billing              It writes a tombstone.
//	anna's token has {"groups":["sales"]}          Her token gets these claims in addition to sub, iat and exp.
//	anna's token lasts 24h                         It lasts an hour by default.
//	the webhook allows anna to read /prices/*      The webhook denies everything else.
//	anna lists /queue/billing/* → allowed          This is GET /state.
//	anna reads /chat/lobby → has hi, but not bye   This is GET /history.
//	guest publishes {} to /chat/lobby → forbidden  This is POST /publish. The user guest has no token.
//
// A result is allowed, forbidden, unauthenticated, or a text that the answer has. The test repeats a request until it
// gets that result. So put a line that needs the newest row before a line that is forbidden in spite of that row.
// If the settings name no topics, the node gets those of the example's subjects.

// examplesAtOnce limits the number of running nodes, and with it their memory.
const examplesAtOnce = 12

var (
	exampleOrSettings = regexp.MustCompile("(?ms)^```ini\n(.*?)^```$|^<!-- example -->\n```text\n(.*?)^```$")
	webhookSetting    = regexp.MustCompile(`TIDEWIRE_AUTH_WEBHOOK=\S+`)

	recordStep   = regexp.MustCompile(`^(?:produce to|delete from) (\S+): +(\S+)(?: += (.+))?$`)
	claimsStep   = regexp.MustCompile(`^(\w+)'s token has (\{.*\})$`)
	lifetimeStep = regexp.MustCompile(`^(\w+)'s token lasts (\w+)$`)
	webhookStep  = regexp.MustCompile(`^the webhook allows (\w+) to read (\S+)$`)
	requestStep  = regexp.MustCompile(`^(\w+) +(lists|reads|publishes (.+) to) (/\S+) +→ (.+)$`)
)

// TestExamples runs the manual's examples as they are printed. They mostly wait for their nodes to start, so they run
// side by side. They cannot use t.Parallel, because their settings pass through the environment.
func TestExamples(t *testing.T) {
	examples := map[string]func(*testing.T){}
	for _, file := range pages(t) {
		page, settings, count := exactText(t, file), "", 0
		for _, m := range exampleOrSettings.FindAllStringSubmatchIndex(page, -1) {
			if m[2] >= 0 {
				settings = page[m[2]:m[3]]
				continue
			}
			count++
			name := fmt.Sprintf("%s:%d", strings.TrimPrefix(file, root), strings.Count(page[:m[0]], "\n")+1)
			examples[name] = prepareExample(t, settings, page[m[4]:m[5]])
		}
		if marks := strings.Count(page, "\n<!-- example -->\n"); marks != count {
			t.Errorf("%s marks %d examples, but only %d are blocks of text", file, marks, count)
		}
	}
	if len(examples) == 0 {
		t.Fatal("no page has an example")
	}
	var running sync.WaitGroup
	permits := make(chan struct{}, examplesAtOnce)
	for name, run := range examples {
		permits <- struct{}{}
		running.Go(func() {
			defer func() { <-permits }()
			t.Run(name, run)
		})
	}
	running.Wait()
}

// An example is the state of one running example.
type example struct {
	recipeNode
	claims  map[string]tokentest.Claims // claims has the additional claims of each user.
	allowed sync.Map                    // allowed has a key "user subject" for each read that the webhook allows.
}

// prepareExample checks the settings of an example, and returns the test that carries out its steps.
func prepareExample(t *testing.T, settings, steps string) func(*testing.T) {
	e := &example{claims: map[string]tokentest.Claims{}}
	if webhookSetting.MatchString(settings) {
		webhook := httptest.NewServer(http.HandlerFunc(e.decide))
		t.Cleanup(webhook.Close)
		settings = webhookSetting.ReplaceAllLiteralString(settings, "TIDEWIRE_AUTH_WEBHOOK="+webhook.URL)
	}
	if !strings.Contains(settings, "TIDEWIRE_KAFKA_TOPICS=") {
		topics := map[string]bool{}
		for _, m := range regexp.MustCompile(` /([\w-]+)`).FindAllStringSubmatch(steps, -1) {
			topics[m[1]] = true
		}
		settings += "TIDEWIRE_KAFKA_TOPICS=" + strings.Join(slices.Sorted(maps.Keys(topics)), ",")
	}
	start := prepareNode(t, settings)
	return func(t *testing.T) {
		e.recipeNode = start(t)
		for line := range strings.Lines(steps) {
			if line = strings.TrimSpace(line); line != "" {
				e.step(line)
			}
		}
	}
}

// decide is the webhook.
func (e *example) decide(w http.ResponseWriter, r *http.Request) {
	var question struct{ User, Action, Subject string }
	if err := json.NewDecoder(r.Body).Decode(&question); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_, isAllowed := e.allowed.Load(question.User + " " + question.Subject)
	_, _ = fmt.Fprintf(w, `{"allow":%t,"ttl_s":1}`, isAllowed && question.Action == "sub")
}

func (e *example) step(line string) {
	if m := recordStep.FindStringSubmatch(line); m != nil {
		e.write(m[1], m[2], m[3])
	} else if m := claimsStep.FindStringSubmatch(line); m != nil {
		claims := e.claimsOf(m[1])
		if err := json.Unmarshal([]byte(m[2]), &claims); err != nil {
			e.t.Fatalf("%s: %v", line, err)
		}
	} else if m := lifetimeStep.FindStringSubmatch(line); m != nil {
		lifetime, err := time.ParseDuration(m[2])
		if err != nil {
			e.t.Fatalf("%s: %v", line, err)
		}
		e.claimsOf(m[1])["exp"] = time.Now().Add(lifetime).Unix()
	} else if m := webhookStep.FindStringSubmatch(line); m != nil {
		e.allowed.Store(m[1]+" "+m[2], true)
	} else if m := requestStep.FindStringSubmatch(line); m != nil {
		for deadline := time.Now().Add(composeTimeout); ; time.Sleep(20 * time.Millisecond) {
			status, body := e.request(m[1], m[2], m[4], m[3])
			if isResult(m[5], status, body) {
				return
			}
			if time.Now().After(deadline) {
				e.t.Fatalf("%s: got %d %s", line, status, body)
			}
		}
	} else {
		e.t.Fatalf("%q is no step that examples_test.go describes", line)
	}
}

func (e *example) claimsOf(user string) tokentest.Claims {
	if e.claims[user] == nil {
		e.claims[user] = tokentest.Claims{"sub": user, "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
	}
	return e.claims[user]
}

// request returns the node's answer to a user who lists or reads a subject, or else publishes the value to it.
func (e *example) request(user, verb, subject, value string) (status int, body string) {
	method, path := http.MethodPost, "/publish?"
	switch verb {
	case "lists":
		method, path = http.MethodGet, "/state?"
	case "reads":
		method, path = http.MethodGet, "/history?limit=50&"
	}
	address := "http://" + e.addr + path + "subject=" + url.QueryEscape(subject)
	req, err := http.NewRequestWithContext(e.t.Context(), method, address, strings.NewReader(value))
	if err != nil {
		e.t.Fatal(err)
	}
	if user != "guest" {
		req.Header.Set("Authorization", "Bearer "+tokentest.HS256(recipeSecret, e.claimsOf(user)))
	}
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		e.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		e.t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

// isResult reports whether an answer is the result that an example prints.
func isResult(result string, status int, body string) bool {
	if texts, ok := strings.CutPrefix(result, "has "); ok {
		wanted, unwanted, hasUnwanted := strings.Cut(texts, ", but not ")
		return status == http.StatusOK && strings.Contains(body, wanted) && (!hasUnwanted || !strings.Contains(body, unwanted))
	}
	return status == map[string]int{
		"allowed": http.StatusOK, "forbidden": http.StatusForbidden, "unauthenticated": http.StatusUnauthorized,
	}[result]
}
