//go:build unix

package terminal

import (
	"bufio"
	"bytes"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	// buildTime only ends a build that hangs. A working one has taken over eight minutes on a busy machine.
	buildTime = 15 * time.Minute
	stopTime  = 90 * time.Second
)

// Shell is a terminal: a shell in a process group of its own.
type Shell struct {
	cmd   *exec.Cmd
	lines chan string // of standard output, closed at its end
	ended chan error

	mu  sync.Mutex
	all bytes.Buffer // both outputs
}

// Write takes what the commands print.
func (s *Shell) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all.Write(p)
}

// Said returns all that the commands have printed.
func (s *Shell) Said() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all.String()
}

// Start runs commands one after the other, until one fails. At the end of the test it kills
// what still runs.
func Start(t *testing.T, dir string, env []string, commands string) *Shell {
	t.Helper()
	s := &Shell{cmd: exec.Command("sh", "-e", "-c", commands), lines: make(chan string), ended: make(chan error, 1)}
	s.cmd.Dir, s.cmd.Env, s.cmd.Stderr = dir, env, s
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	quit := make(chan struct{})
	go func() {
		lines := bufio.NewScanner(io.TeeReader(out, s))
		for lines.Scan() {
			select {
			case s.lines <- lines.Text():
			case <-quit:
			}
		}
		close(s.lines)
		s.ended <- s.cmd.Wait()
		close(s.ended)
	}()
	t.Cleanup(func() {
		close(quit)
		_ = syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL) // usually there is nothing left to kill
		for range s.ended {
		}
	})
	return s
}

// Until waits for n lines of output that match.
func (s *Shell) Until(t *testing.T, pattern string, n int) {
	t.Helper()
	match := regexp.MustCompile(pattern)
	late := time.After(buildTime)
	for n > 0 {
		select {
		case line, ok := <-s.lines:
			if !ok {
				t.Fatalf("it ended without %q:\n%s", pattern, s.Said())
			}
			if match.MatchString(line) {
				n--
			}
		case <-late:
			t.Fatalf("waited in vain for %q:\n%s", pattern, s.Said())
		}
	}
}

// Interrupt does what Ctrl-C does, and returns when everything has ended.
func (s *Shell) Interrupt(t *testing.T) {
	t.Helper()
	if err := syscall.Kill(-s.cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	late := time.After(stopTime)
	for {
		select {
		case _, ok := <-s.lines:
			if !ok {
				<-s.ended // the error is only that a signal ended it
				return
			}
		case <-late:
			t.Fatalf("it does not end:\n%s", s.Said())
		}
	}
}

// Output waits until the commands have succeeded, and returns their standard output.
func (s *Shell) Output(t *testing.T) string {
	t.Helper()
	var out strings.Builder
	late := time.After(buildTime)
	for {
		select {
		case line, ok := <-s.lines:
			if ok {
				out.WriteString(line + "\n")
				continue
			}
			if err := <-s.ended; err != nil {
				t.Fatalf("%v: %v\n%s", s.cmd.Args, err, s.Said())
			}
			return out.String()
		case <-late:
			t.Fatalf("%v does not end:\n%s", s.cmd.Args, s.Said())
		}
	}
}
