package main

import (
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
)

//go:embed tidewire.env
var settings string

// node is the ordinary program tidewire, with the settings of tidewire.env.
type node struct {
	program   string
	addr      string   // for clients
	adminAddr string   // for the console
	env       []string // the settings that differ from run to run
}

func newNode(program, broker, secret string) (*node, error) {
	ports, err := freeport.Take(3)
	if err != nil {
		return nil, err
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	return &node{
		program:   program,
		addr:      addr(0),
		adminAddr: addr(1),
		env: []string{
			"TIDEWIRE_KAFKA_BROKERS=" + broker,
			"TIDEWIRE_AUTH_JWT_SECRET=" + secret,
			"TIDEWIRE_LISTEN=" + addr(0),
			"TIDEWIRE_ADMIN_LISTEN=" + addr(1),
			"TIDEWIRE_CLUSTER_LISTEN=" + addr(2),
			"TIDEWIRE_LOG_LEVEL=warn",
			"TIDEWIRE_LOG_FORMAT=console",
		},
	}, nil
}

// run runs the node until ctx ends. It returns an error that says why the node has ended.
func (n *node) run(ctx context.Context) error {
	data, err := os.MkdirTemp("", "helpdesk-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(data)

	cmd := exec.CommandContext(ctx, "sh", "-a", "-c", settings+`exec "$0"`, n.program)
	cmd.Env = append(n.env, "TIDEWIRE_DATA_DIR="+data)
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	if err := child.Begin(cmd); err != nil {
		return fmt.Errorf("start the node: %w", err)
	}
	_ = cmd.Wait() // ProcessState has the result
	return fmt.Errorf("the node has ended: %v", cmd.ProcessState)
}

// waitReady waits until the node serves, or ctx ends.
func (n *node) waitReady(ctx context.Context) error {
	client := &http.Client{Timeout: time.Second}
	for {
		if response, err := client.Get("http://" + n.adminAddr + "/readyz"); err == nil {
			_ = response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
