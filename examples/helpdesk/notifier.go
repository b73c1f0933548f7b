package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/tidewire/tidewire/internal/child"
)

// superviseNotifier runs the notifier until ctx ends, and restarts it whenever it ends earlier.
func superviseNotifier(ctx context.Context, program string, args, env []string) error {
	for {
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Env = append(os.Environ(), env...)
		cmd.Stderr = os.Stderr
		if err := child.Begin(cmd); err != nil {
			return fmt.Errorf("start the notifier: %w", err)
		}
		_ = cmd.Wait() // it has printed its reason
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}
