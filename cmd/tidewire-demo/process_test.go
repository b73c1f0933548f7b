package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/freeport"
)

func freeOptions(t *testing.T) options {
	t.Helper()
	ports, err := freeport.Take(9)
	if err != nil {
		t.Fatal(err)
	}
	return options{
		host: "127.0.0.1", clientPorts: ports[:3], adminPorts: ports[3:6], clusterPorts: ports[6:], rate: 1,
		log: zerolog.New(os.Stderr).Level(zerolog.Disabled),
	}
}

func TestNodesEndWithAKilledDemo(t *testing.T) {
	const name = "TestNodesEndWithAKilledDemo"
	if os.Getenv(name) != "" {
		err := demo(context.Background(), freeOptions(t), func(*runningDemo) {
			fmt.Print("the demo is up")
			self, _ := os.FindProcess(os.Getpid()) // FindProcess cannot fail on Unix.
			_ = self.Kill()
		})
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+name+"$")
	cmd.Env = append(os.Environ(), name+"=1", "TMPDIR="+t.TempDir())
	// The nodes inherit the demo's standard error, so Run waits until all of them have ended.
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	select {
	case err := <-ended:
		if out.String() != "the demo is up" {
			t.Errorf("%v: %s", err, &out)
		}
	case <-time.After(2 * time.Minute):
		t.Fatal("a node outlives the demo")
	}
}

func TestPortOfANodeInUse(t *testing.T) {
	cfg := freeOptions(t)
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", cfg.adminPorts[1]))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	err = demo(t.Context(), cfg, func(*runningDemo) { t.Fatal("the demo is up") })
	if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("node n2 did not start: %s is in use", l.Addr())) {
		t.Errorf("got %v", err)
	}
}
