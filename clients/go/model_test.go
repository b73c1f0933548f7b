package tidewire_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// TestModel makes requests and holds a key in virtual time, while the login, the quota and the connections change.
// A seed fixes the steps, but not the order of goroutines or the client's jitter.
// TIDEWIRE_TEST_GO_SEEDS selects a seed or a range, such as 7 or 1-500.
func TestModel(t *testing.T) {
	from, to, _ := strings.Cut(cmp.Or(os.Getenv("TIDEWIRE_TEST_GO_SEEDS"), "1-20"), "-")
	first, badFirst := strconv.ParseUint(from, 10, 32)
	last, badLast := strconv.ParseUint(cmp.Or(to, from), 10, 32)
	if badFirst != nil || badLast != nil || last < first {
		t.Fatal("TIDEWIRE_TEST_GO_SEEDS must be a seed or a range, such as 7 or 1-500")
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				(&model{t: t, random: rand.New(rand.NewPCG(seed, 0)), node: newModelNode(t)}).run()
			})
		})
	}
}

type model struct {
	t           *testing.T
	random      *rand.Rand
	node        *modelNode
	client      *tidewire.Client
	isLoggedOut atomic.Bool
	requests    []*modelRequest
	hold        *tidewire.Hold
	held        string
}

// The node's mutex guards hasEnded and err.
type modelRequest struct {
	mid      string
	after    *modelRequest
	hasEnded bool
	err      error
}

func (r *modelRequest) isWaiting() bool  { return !r.hasEnded }
func (r *modelRequest) lacksReply() bool { return !r.hasEnded || r.err != nil }

func oneOf[T any](m *model, choices ...T) T { return choices[m.random.IntN(len(choices))] }

func (m *model) run() {
	var err error
	m.client, err = tidewire.New(tidewire.Config{Nodes: []string{m.node.url}, Replies: modelReplies, TokenSource: m.token,
		HTTPClient: &http.Client{Transport: simnet.Transport{}}})
	if err != nil {
		m.t.Fatal(err)
	}
	defer m.client.Close()
	for range 30 {
		oneOf(m, m.requestSome, m.requestSome, m.changeHold, m.logIn,
			func() { m.isLoggedOut.Store(true) },
			func() { m.node.locked(m.node.cut) },
			func() { m.setQuota(oneOf(m, 0, 1, 2, 5, 100), oneOf(m, 0, 5000)) },
		)()
		m.pass(oneOf(m, 0, time.Millisecond, time.Second, 7*time.Second, 40*time.Second))
	}
	m.logIn()
	m.setQuota(oneOf(m, 0, 1), oneOf(m, 0, 5000))
	m.requestSome()
	m.eventually("all requests end", 20*time.Minute, func() bool { return !slices.ContainsFunc(m.requests, (*modelRequest).isWaiting) })
	m.fillQuota()
}

func (m *model) token(context.Context) (string, error) {
	if m.isLoggedOut.Load() {
		return "", nil
	}
	return "t", nil
}

// pass lets time pass, and checks what must always be true.
func (m *model) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	m.node.locked(func() {
		for _, r := range m.requests {
			switch {
			case !m.node.written[r.mid]:
			case r.after != nil && r.after.isWaiting():
				m.t.Fatalf("%s has not waited for %s", r.mid, r.after.mid)
			case r.err != nil && !errors.Is(r.err, tidewire.ErrUncertain):
				m.t.Fatalf("%s is written, but has failed with %v", r.mid, r.err)
			}
		}
	})
}

func (m *model) eventually(what string, within time.Duration, isDone func() bool) {
	for begun, done := time.Now(), false; !done; m.node.locked(func() { done = isDone() }) {
		if time.Since(begun) > within {
			m.t.Fatal("never: ", what)
		}
		m.pass(time.Second)
	}
}

func (m *model) setQuota(quota, retryMS int) {
	m.node.locked(func() { m.node.quota, m.node.retryMS = quota, retryMS })
}

// logIn does not tell the client, which must bring back its hold by itself.
func (m *model) logIn() {
	m.isLoggedOut.Store(false)
	m.eventually("the key is "+m.held, time.Minute, func() bool {
		held := ""
		for s := range m.node.sessions {
			held += s.held
		}
		return held == m.held
	})
}

func (m *model) changeHold() {
	if m.held != "" {
		m.hold.Close()
	}
	m.held = oneOf(m, "", "here", "away")
	if m.held == "" {
		return
	}
	var err error
	m.hold, err = m.client.Hold("/presence/anna", tidewire.Text(m.held))
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) request(pace string, within time.Duration, after *modelRequest) *modelRequest {
	r := &modelRequest{mid: fmt.Sprint("r", len(m.requests)), after: after}
	m.requests = append(m.requests, r)
	message := tidewire.Message{Value: tidewire.Text(pace), Mid: r.mid, ReplyWithin: within}
	if after != nil {
		message.After = after.mid
	}
	go func() {
		_, err := m.client.Request(context.Background(), "/commands/7", message) // It ends with the client.
		m.node.locked(func() { r.hasEnded, r.err = true, err })
	}()
	synctest.Wait()
	return r
}

func (m *model) requestSome() {
	var last *modelRequest
	for range oneOf(m, 1, 2, 6) {
		last = m.request(oneOf(m, "quick", "slow"), oneOf(m, 5*time.Second, time.Minute), oneOf(m, nil, last))
	}
}

// fillQuota checks that requests which wait for a backend leave the application its share of the quota.
func (m *model) fillQuota() {
	m.setQuota(oneOf(m, 2, 5, 12), 5000)
	var slow []*modelRequest
	for range 12 {
		slow = append(slow, m.request("slow", time.Hour, nil))
	}
	m.pass(oneOf(m, 3*time.Second, 100*time.Second))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := m.client.Subscribe(ctx, "/more/*", tidewire.SubOptions{State: true})
	if err != nil {
		m.t.Fatal(err)
	}
	quick := m.request("quick", time.Minute, nil)
	m.eventually("a reply beside slow requests", time.Minute, func() bool { return !quick.lacksReply() })
	for _, r := range slow {
		m.node.locked(func() { m.node.reply(r.mid) })
	}
	m.eventually("all replies", time.Minute, func() bool { return !slices.ContainsFunc(slow, (*modelRequest).lacksReply) })
}
