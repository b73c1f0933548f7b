package sdktest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/testutil/printed"
)

const runner = "../../../testdata/centrifuge/run.sh"

// sdk is a published SDK with one of its encodings.
type sdk struct {
	name     string // as run.sh has it
	protobuf bool
}

var sdks = []sdk{
	{"js", false}, {"js", true}, {"js-5.6", false}, {"js-5.6", true}, {"go", false}, {"go", true},
	{"python", false}, {"python", true}, {"java", true},
}

func (s sdk) String() string {
	if s.protobuf {
		return s.name + "-protobuf"
	}
	return s.name + "-json"
}

// install installs the SDKs, once for all tests. It returns the errors by name.
var install = sync.OnceValue(func() map[string]error {
	failed := map[string]error{}
	for _, s := range slices.CompactFunc(slices.Clone(sdks), func(a, b sdk) bool { return a.name == b.name }) {
		if out, err := exec.Command(runner, s.name).CombinedOutput(); err != nil {
			failed[s.name] = fmt.Errorf("%w: %s", err, out)
		}
	}
	return failed
})

// installed returns the SDKs that can be installed here, and logs why others cannot. With
// TIDEWIRE_TEST_SDKS=required, that fails the test. With "off", the test is skipped.
func installed(t *testing.T) (usable []sdk) {
	t.Helper()
	mode := os.Getenv("TIDEWIRE_TEST_SDKS")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_SDKS=off")
	}
	failed := install()
	for _, name := range slices.Sorted(maps.Keys(failed)) {
		if mode == "required" {
			t.Fatalf("TIDEWIRE_TEST_SDKS=required, but %s: %v", name, failed[name])
		}
		t.Logf("NOT RUN: the Centrifuge SDK %s: %v", name, failed[name])
	}
	usable = slices.DeleteFunc(slices.Clone(sdks), func(s sdk) bool { return failed[s.name] != nil })
	if len(usable) == 0 {
		t.Skip("NOT RUN: no Centrifuge SDK can be installed here")
	}
	return usable
}

// event is a line that a program prints.
type event struct {
	Event         string
	Op            string // in a message that a program of testdata/libraries prints
	Channel       string
	Code          uint32
	Reason        string
	WasRecovering bool
	Recovered     bool
	Offset        int64
	Data          json.RawMessage
	Tags          map[string]string
	line          string
}

// program is a process that uses an SDK or a library.
type program struct {
	name  string
	stdin io.WriteCloser

	mu     sync.Mutex
	events []event
}

// start starts a program that subscribes to channels with an SDK. The program ends with the test.
// If the program fails, the test fails.
func start(t *testing.T, s sdk, env []string, url string, channels ...string) *program {
	t.Helper()
	cmd := exec.Command(runner, append([]string{s.name, url}, channels...)...)
	cmd.Env = append(os.Environ(), env...)
	if s.protobuf {
		cmd.Env = append(cmd.Env, "SDK_PROTOBUF=1")
	}
	return startProgram(t, s.String(), cmd)
}

// startProgram starts a program that prints events, and that ends at the end of its input.
func startProgram(t *testing.T, name string, cmd *exec.Cmd) *program {
	t.Helper()
	cmd.WaitDelay = waitTime
	errs := &printed.Text{}
	cmd.Stderr = errs
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p := &program{name: name}
	if p.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := child.Begin(cmd); err != nil {
		t.Fatal(err)
	}
	read := make(chan error, 1)
	go func() { read <- p.read(stdout) }()
	t.Cleanup(func() {
		_ = p.stdin.Close() // the program may have ended
		if t.Failed() {
			_ = cmd.Process.Kill() // it may wait for what will not come
		}
		if err := errors.Join(<-read, cmd.Wait()); err != nil && !t.Failed() {
			t.Errorf("%s: %v", p.name, err)
		}
		if t.Failed() {
			t.Logf("%s said:\n%s\n%s", p.name, p.tail(), errs.Tail(20))
		}
	})
	return p
}

func (p *program) read(out io.Reader) error {
	said := bufio.NewScanner(out)
	said.Buffer(nil, 4<<20)
	for said.Scan() {
		var e event
		if err := json.Unmarshal(said.Bytes(), &e); err != nil {
			return errors.New(said.Text())
		}
		var data bytes.Buffer
		if json.Compact(&data, e.Data) == nil { // Python's JSON has spaces
			e.Data = data.Bytes()
		}
		e.line = said.Text()
		p.mu.Lock()
		p.events = append(p.events, e)
		p.mu.Unlock()
	}
	return said.Err()
}

func (p *program) command(t *testing.T, words ...string) {
	t.Helper()
	if _, err := io.WriteString(p.stdin, strings.Join(words, " ")+"\n"); err != nil {
		t.Fatalf("%s: %v", p.name, err)
	}
}

// ask repeats a command until ok accepts an event. An SDK may report an error if the machine stands
// still for long, or if its connection ends.
func (p *program) ask(t *testing.T, ok func(event) bool, words ...string) {
	t.Helper()
	eventually(t, p.name+" to have the right answer to "+strings.Join(words, " "), func() bool {
		since := len(p.said(0))
		p.command(t, words...)
		eventually(t, "an answer for "+p.name, func() bool {
			return slices.ContainsFunc(p.said(since), func(e event) bool { return e.Event == words[0] || e.Event == "error" })
		})
		return slices.ContainsFunc(p.said(since), ok)
	})
}

// said returns what has happened since the first n events.
func (p *program) said(n int) []event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.events[n:])
}

// count returns the number of events for which f returns true.
func (p *program) count(f func(event) bool) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.events {
		if f(e) {
			n++
		}
	}
	return n
}

// tail returns the last events, without publications.
func (p *program) tail() string {
	var all []string
	for _, e := range p.said(0) {
		if e.Event != "publication" && e.Op != "msg" {
			all = append(all, e.line)
		}
	}
	return strings.Join(all[max(0, len(all)-40):], "\n")
}

func is(name string) func(event) bool { return func(e event) bool { return e.Event == name } }
