package phonetest

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// An object is a JSON object.
type object = map[string]any

// An event is a line that a driver prints.
type event struct {
	Name, What string
	Fields     object
	readAt     time.Time
}

// records returns those of a snapshot.
func (e event) records() (all []object) {
	list, _ := e.Fields["records"].([]any)
	for _, r := range list {
		all = append(all, r.(object))
	}
	return all
}

func (e event) String() string { return fmt.Sprintf("%s %s %.300s", e.Name, e.What, text(e.Fields)) }

// text returns a value as JSON.
func text(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // the values are the test's own
	}
	return string(b)
}

// An app is the process of a driver.
type app struct {
	t        *testing.T
	language language
	cmd      *exec.Cmd
	stdin    io.WriteCloser
	stderr   printed.Text
	ended    chan struct{}

	mu       sync.Mutex
	events   []event
	commands int // that have no `done` yet
}

// startApp starts a driver that ends with the test.
func startApp(t *testing.T, l language) *app {
	t.Helper()
	return startDriver(t, l, l.script())
}

// startDriver is startApp for the run.sh of any checkout.
func startDriver(t *testing.T, l language, script string) *app {
	t.Helper()
	a := &app{t: t, language: l, cmd: exec.Command(script, "driver"), ended: make(chan struct{})}
	a.cmd.Stderr, a.cmd.WaitDelay = &a.stderr, waitTime
	stdout, err := a.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if a.stdin, err = a.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := child.Begin(a.cmd); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(a.ended)
		a.read(stdout)
		_ = a.cmd.Wait() // it is killed; until reports an earlier end
	}()
	t.Cleanup(a.kill)
	return a
}

// wantNoAdvice fails the test at its end if a node has told the app to change a subject or a filter.
func (a *app) wantNoAdvice() {
	a.t.Cleanup(func() {
		a.kill()
		nodetest.WantNoAdviceIn(a.t, a.stderr.String()) // The driver for JavaScript does not listen.
		for _, e := range a.said("warnings") {
			nodetest.WantNoAdvice(a.t)(fmt.Sprint(e.Fields["text"]))
		}
	})
}

func (a *app) read(stdout io.Reader) {
	for lines := bufio.NewReader(stdout); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return // a killed process may leave half a line
		}
		e := event{readAt: time.Now()}
		if err := json.Unmarshal(line, &e); err != nil {
			a.t.Errorf("%s printed %.300q", a.language, line)
		}
		a.mu.Lock()
		if e.What == "done" {
			a.commands--
		} else {
			a.events = append(a.events, e)
		}
		a.mu.Unlock()
	}
}

// kill ends the process as the system of a phone does: without a warning.
func (a *app) kill() {
	_ = a.cmd.Process.Kill() // it may have ended
	<-a.ended
}

// tell sends a command without waiting for it.
func (a *app) tell(verb, name, subject string, options object) {
	if options == nil {
		options = object{}
	}
	a.mu.Lock()
	a.commands++
	a.mu.Unlock()
	// If the process has ended, the next wait says so.
	_, _ = fmt.Fprintln(a.stdin, text(object{"do": verb, "name": name, "subject": subject, "options": options}))
}

// do sends a command, and waits until the driver has obeyed all.
func (a *app) do(verb, name, subject string, options object) {
	a.t.Helper()
	a.tell(verb, name, subject, options)
	a.until("to obey "+verb, func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.commands == 0
	})
}

// said returns the events of a name so far: all, or those of some kinds.
func (a *app) said(name string, kinds ...string) (events []event) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range a.events {
		if e.Name == name && (kinds == nil || slices.Contains(kinds, e.What)) {
			events = append(events, e)
		}
	}
	return events
}

// await waits for the first event of a kind.
func (a *app) await(name, kind string) event {
	a.t.Helper()
	a.until(fmt.Sprintf("to say %s %s", name, kind), func() bool { return len(a.said(name, kind)) > 0 })
	return a.said(name, kind)[0]
}

// until waits for a condition.
func (a *app) until(what string, cond func() bool) {
	a.t.Helper()
	a.untilRight(what, func() error {
		if cond() {
			return nil
		}
		return errNotYet
	})
}

var errNotYet = errors.New("not yet")

// untilRight waits until check finds nothing wrong.
func (a *app) untilRight(what string, check func() error) {
	a.t.Helper()
	var wrong error
	begin := time.Now()
	failure := func() string { return fmt.Sprintf("waited for %s %s: %v\n%s", a.language, what, wrong, a.tail()) }
	wait.Until(a.t, waitTime, func() bool {
		select {
		case <-a.ended:
			a.t.Fatal("the driver has ended; ", failure())
		default:
		}
		if wrong = check(); wrong != nil {
			time.Sleep(min(time.Since(begin)/4, 100*time.Millisecond)) // the processors are for those who must answer
		}
		return wrong == nil
	}, failure)
}

// tail returns what the driver printed last.
func (a *app) tail() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var lines strings.Builder
	for _, e := range a.events[max(0, len(a.events)-15):] {
		fmt.Fprintln(&lines, e)
	}
	return lines.String() + a.stderr.Tail(30)
}
