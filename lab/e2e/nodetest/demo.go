package nodetest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
)

// A Demo is a running tidewire-demo: a cluster of three nodes with an embedded Kafka.
type Demo struct {
	Clients, Admin, Cluster []string // addresses of the nodes
	Kafka                   string
	log                     string // log is the file to which the demo and its nodes write.
}

// StartDemo starts the program on free ports. When the test ends, it stops the program like Ctrl-C.
func StartDemo(t testing.TB, program string) *Demo {
	t.Helper()
	free, err := freeport.Take(10)
	if err != nil {
		t.Fatal(err)
	}
	var args []string
	d := &Demo{Kafka: fmt.Sprintf("127.0.0.1:%d", free[9])}
	for i, of := range []struct {
		flag  string
		addrs *[]string
	}{{"-client-ports", &d.Clients}, {"-admin-ports", &d.Admin}, {"-cluster-ports", &d.Cluster}} {
		ports := free[3*i : 3*i+3]
		args = append(args, of.flag, strings.Trim(strings.ReplaceAll(fmt.Sprint(ports), " ", ","), "[]"))
		for _, p := range ports {
			*of.addrs = append(*of.addrs, fmt.Sprintf("127.0.0.1:%d", p))
		}
	}
	cmd := exec.Command(program, append(args, "-kafka-port", fmt.Sprint(free[9]), "-log", "info")...)
	cmd.Env = []string{"NO_COLOR=1"}
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "TIDEWIRE_") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	up := &greeting{seen: make(chan struct{})}
	cmd.Stdout = up
	d.log = t.TempDir() + "/demo.log"
	p, err := child.Start(cmd, d.log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Signal(syscall.SIGINT)
		select {
		case <-p.Exited:
		case <-time.After(waitTime):
			p.Kill()
		}
		if p.Err != nil {
			t.Errorf("the demo: %v", p.Err)
		}
		showLog(t, "the demo", d.log)
	})
	select {
	case <-up.seen:
	case <-p.Exited:
		t.Fatalf("the demo ended: %v", p.Err)
	case <-time.After(waitTime):
		wait.Late(t, "the demo did not start within %v", waitTime)
	}
	return d
}

// ExplainFailure arranges that t, if it fails, prints the state of the nodes and what they have logged since this
// call. StartDemo prints only the end of the log, which says little about an earlier failure.
func (d *Demo) ExplainFailure(t testing.TB) {
	t.Helper()
	if d.log == "" { // The test has filled in the addresses of its own nodes.
		return
	}
	before, err := os.Stat(d.log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		t.Logf("the demo's nodes: %s", d.nodeStates())
		printed, err := os.ReadFile(d.log)
		if err != nil {
			t.Log(err)
			return
		}
		t.Logf("the demo printed during this test:\n%s", printed[before.Size():])
	})
}

// nodeStates returns the nodes of /demo/status from the first address that answers, or else the errors.
func (d *Demo) nodeStates() string {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	var failures error
	for _, addr := range d.Clients {
		var status struct{ Nodes json.RawMessage }
		answer, err := client.Get("http://" + addr + "/demo/status")
		if err == nil {
			err = json.NewDecoder(answer.Body).Decode(&status)
			_ = answer.Body.Close()
		}
		if err == nil {
			return string(status.Nodes)
		}
		failures = errors.Join(failures, err)
	}
	return fmt.Sprint(failures)
}

// greeting waits for the line that the demo prints when it is ready.
type greeting struct {
	text []byte
	seen chan struct{}
	done bool
}

func (g *greeting) Write(b []byte) (int, error) {
	if !g.done {
		g.text = append(g.text, b...)
		if g.done = bytes.Contains(g.text, []byte("Ctrl-C ends everything")); g.done {
			close(g.seen)
		}
	}
	return len(b), nil
}
