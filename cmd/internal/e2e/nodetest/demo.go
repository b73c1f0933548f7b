package nodetest

import (
	"bytes"
	"fmt"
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
	cmd := exec.Command(program, append(args, "-kafka-port", fmt.Sprint(free[9]))...)
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "TIDEWIRE_") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	up := &greeting{seen: make(chan struct{})}
	cmd.Stdout = up
	log := t.TempDir() + "/demo.log"
	p, err := child.Start(cmd, log)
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
		showLog(t, "the demo", log)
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
