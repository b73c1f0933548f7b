package tabletest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// waitTime limits every wait, against hangs.
const waitTime = 2 * time.Minute

var eventually = wait.Sparingly(waitTime)

func TestMain(m *testing.M) { nodetest.Main(m) }

const runner = "../../../testdata/tables/run.sh"

// installed skips the test if its programs cannot be installed, or fails it if they are required.
func installed(t *testing.T) {
	t.Helper()
	mode := os.Getenv("TIDEWIRE_TEST_TABLES")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_TABLES=off")
	}
	out, err := exec.CommandContext(t.Context(), runner).CombinedOutput()
	switch {
	case err == nil:
	case mode == "required":
		t.Fatalf("TIDEWIRE_TEST_TABLES=required, but %v: %s", err, out)
	default:
		t.Skipf("NOT RUN: Debezium and Kafka Streams cannot be installed here: %v: %s", err, out)
	}
}

// rows are values by their subjects.
type rows = map[string]string

// A list is what an app holds of a subject's state.
type list struct {
	view
	close func()

	mu      sync.Mutex
	rows    rows
	live    bool
	resumes int
	faults  []string
	offline bool
	conns   []net.Conn
}

// A view is a subject, and what to expect of it.
type view struct {
	subject string
	// shape returns what is compared of a value; nil: all of it.
	shape func(value []byte) string
	// wrong says why no app may ever get a record; nil or empty: it may.
	wrong func(r *tidewire.Record) string
}

func openList(t *testing.T, node string, v view) *list {
	t.Helper()
	l := &list{view: v, rows: rows{}}
	client, err := tidewire.New(tidewire.Config{
		Nodes: []string{node}, BackoffBase: 10 * time.Millisecond, BackoffMax: 100 * time.Millisecond,
		HTTPClient: &http.Client{Transport: &http.Transport{DialContext: l.dial}},
	})
	if err != nil {
		t.Fatal(err)
	}
	var reader sync.WaitGroup
	l.close = func() { _ = client.Close(); reader.Wait() }
	t.Cleanup(l.close)
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	sub, err := client.Subscribe(ctx, v.subject, tidewire.SubOptions{State: true})
	if err != nil {
		t.Fatalf("%s: %v", v.subject, err)
	}
	reader.Go(func() {
		for item, err := range sub.All(context.Background()) {
			l.take(item, err)
		}
	})
	return l
}

func (l *list) take(item tidewire.Item, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch item := item.(type) {
	case *tidewire.Record:
		if l.wrong != nil && l.wrong(item) != "" {
			l.faults = append(l.faults, fmt.Sprintf("%s: %s", l.wrong(item), item.Frame))
		}
		switch {
		case item.Null:
			delete(l.rows, item.Subject)
		case l.shape != nil:
			l.rows[item.Subject] = l.shape(item.Value())
		default:
			l.rows[item.Subject] = string(item.Value())
		}
	case *tidewire.Live:
		l.live = true
	case *tidewire.Resumed:
		l.resumes++
	case *tidewire.Gap:
		l.faults = append(l.faults, "a gap: "+item.Reason)
	default:
		l.faults = append(l.faults, fmt.Sprint(err))
	}
}

func (l *list) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && l.offline {
		return nil, errors.Join(errors.New("offline"), conn.Close())
	}
	if err == nil {
		l.conns = append(l.conns, conn)
	}
	return conn, err
}

// setOffline cuts the app off, or lets it connect again. It returns how often it has resumed.
func (l *list) setOffline(offline bool) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.conns {
		_ = conn.Close()
	}
	l.offline, l.conns = offline, nil
	return l.resumes
}

// await waits until the list has the rows of its subject, and has resumed so often.
func (l *list) await(t *testing.T, what string, all rows, resumes int) {
	t.Helper()
	want := maps.Clone(all)
	maps.DeleteFunc(want, func(subject, _ string) bool {
		return subject != l.subject && !(strings.HasSuffix(l.subject, "*") && strings.HasPrefix(subject, strings.TrimSuffix(l.subject, "*")))
	})
	describe := func() string {
		l.mu.Lock()
		defer l.mu.Unlock()
		return fmt.Sprintf("%s, %s: live %v, %d resumes, faults %q\n got %v\nwant %v", what, l.subject, l.live, l.resumes, l.faults, l.rows, want)
	}
	failed := false
	wait.Until(t, waitTime, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		failed = len(l.faults) > 0
		return failed || l.live && l.resumes >= resumes && maps.Equal(l.rows, want)
	}, describe)
	if failed {
		t.Fatal(describe())
	}
}

// apps has, for each view, an app that stays connected and one that is away during each change.
type apps struct {
	node                string
	connected, resuming []*list
}

func openApps(t *testing.T, node string, views []view, want rows) *apps {
	t.Helper()
	a := &apps{node: node}
	for _, v := range views {
		a.connected, a.resuming = append(a.connected, openList(t, node, v)), append(a.resuming, openList(t, node, v))
	}
	for i := range views {
		a.connected[i].await(t, "at first", want, 0)
		a.resuming[i].await(t, "at first", want, 0)
	}
	return a
}

// after makes a change, which returns all rows, and checks both apps and a new one.
func (a *apps) after(t *testing.T, what string, change func() rows) {
	t.Helper()
	resumes := make([]int, len(a.resuming))
	for i, l := range a.resuming {
		resumes[i] = l.setOffline(true)
	}
	want := change()
	for _, l := range a.connected {
		l.await(t, what+": a connected app", want, 0)
	}
	for _, l := range a.resuming {
		l.setOffline(false)
	}
	for i, l := range a.resuming {
		l.await(t, what+": a resuming app", want, resumes[i]+1)
		fresh := openList(t, a.node, l.view)
		fresh.await(t, what+": a new app", want, 0)
		fresh.close()
	}
}
