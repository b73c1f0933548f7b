package browsertest

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// browser runs scenarios with testdata/browser/run.mjs, one at a time. Each starts the browser anew.
type browser struct {
	path string
	// urgent asks for the processors before other programs. A page that gets records without end, and too little time
	// for them, falls ever further behind, until it takes no key any more.
	urgent bool

	// The process of run.mjs; cmd is nil if there is none.
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader // both outputs
}

// run runs the scenario with these arguments, and returns its output. After a failure, the next
// scenario gets a new process.
func (b *browser) run(t *testing.T, args []byte) (output string, passed bool) {
	t.Helper()
	if b.cmd == nil {
		b.start(t)
	}
	defer endAfter(scenarioTime, b.cmd.Process)()
	_, _ = fmt.Fprintf(b.in, "%s\n", args) // if the process has ended, its output says why
	var said strings.Builder
	for {
		line, err := b.out.ReadString('\n')
		if line == "PASS\n" {
			return said.String(), true
		}
		said.WriteString(line)
		if line == "FAIL\n" || err != nil {
			b.stop()
			return said.String(), false
		}
	}
}

func (b *browser) start(t *testing.T) {
	t.Helper()
	cmd := exec.Command("node", "run.mjs")
	cmd.Dir = scripts
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if b.in, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if b.urgent {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, -10) // only root may; the browser inherits it
	}
	b.cmd, b.out = cmd, bufio.NewReader(out)
}

// stop ends the process, if there is one.
func (b *browser) stop() {
	if b.cmd == nil {
		return
	}
	_ = b.in.Close() // it may have ended
	defer endAfter(grace, b.cmd.Process)()
	_ = b.cmd.Wait() // its scenarios have been judged
	b.cmd = nil
}

// grace is how long a process may take to end before it is told again, more firmly.
const grace = 10 * time.Second

// endAfter ends a process after d, unless cancel is called first. It interrupts it before it kills
// it, because only then does Playwright close its browser.
func endAfter(d time.Duration, p *os.Process) (cancel func()) {
	interrupt := time.AfterFunc(d, func() { _ = p.Signal(os.Interrupt) })
	kill := time.AfterFunc(d+grace, func() { _ = p.Kill() })
	return func() { interrupt.Stop(); kill.Stop() }
}
