package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/child"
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

func TestClosedTerminalLeavesNothingBehind(t *testing.T) {
	const name = "TestClosedTerminalLeavesNothingBehind"
	if flags := os.Getenv(name); flags != "" {
		os.Args = append(os.Args[:1], strings.Fields(flags)...)
		main()
	}
	free, err := freeport.Take(10)
	if err != nil {
		t.Fatal(err)
	}
	clients, admin, cluster := ports(free[:3]), ports(free[3:6]), ports(free[6:9])
	flags := fmt.Sprintf("-client-ports %s -admin-ports %s -cluster-ports %s -kafka-port %d",
		&clients, &admin, &cluster, free[9])
	// The demo would inherit an ignored SIGHUP if the tests run under nohup, but it inherits no handler.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	tmp := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+name+"$")
	cmd.Env = []string{name + "=" + flags, "TMPDIR=" + tmp}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Begin(cmd); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() && lines.Text() != "Ctrl-C ends everything." {
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	// A closed terminal signals the whole process group, and more than once.
	eventually(t, "the demo has ended", func() bool {
		select {
		case err = <-ended:
			return true
		default:
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGHUP) // Kill fails only if all processes have ended.
			return false
		}
	})
	if err != nil || strings.Contains(log.String(), "hangup") {
		t.Errorf("%v: %s", err, &log)
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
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
