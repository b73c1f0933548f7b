package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/wait"
)

// WaitExit waits until node i ends because of a fatal error, and returns the last message that it
// printed for people. The caller checks that this message says what to do. WaitExit returns an
// error if the node does not end, ends with exit code 0, or panics.
func (c *Nodes) WaitExit(ctx context.Context, i int) (said string, err error) {
	n := c.List[i]
	p := n.Proc
	timer := time.NewTimer(StuckTimeout)
	defer timer.Stop()
	select {
	case <-p.Exited:
	case <-ctx.Done():
		return "", ctx.Err()
	case <-timer.C:
		return "", fmt.Errorf("node %s did not end within %v: see %s", n.Name, StuckTimeout, n.Log)
	}
	n.Proc = nil
	c.Down(i)
	said = lastWords(n.Log)
	var exit *exec.ExitError
	if !errors.As(p.Err, &exit) || exit.ExitCode() != 1 || said == "" {
		return said, fmt.Errorf("node %s ended with %v and the message %q: want exit code 1 and an error: see %s", n.Name, p.Err, said, n.Log)
	}
	return said, nil
}

// lastWords returns the last line of a log that is for people, not JSON.
func lastWords(log string) string {
	b, err := os.ReadFile(log)
	if err != nil {
		return ""
	}
	said := ""
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, "tidewire: "); ok {
			said = strings.TrimSpace(rest)
		}
	}
	return said
}

// Leader waits until a Raft group has a leader, and returns the leader's index. asked is the index
// of the node that is asked for it.
func (c *Nodes) Leader(ctx context.Context, asked, group int) (i int, err error) {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	err = wait.Poll(ctx, func() error {
		s, err := c.Status(ctx, asked)
		if err != nil {
			return err
		}
		if group >= len(s.Groups) {
			return fmt.Errorf("%s has %d groups", c.List[asked].Name, len(s.Groups))
		}
		if i = c.Index(string(s.Groups[group].Leader)); i < 0 {
			return fmt.Errorf("group %d has no leader", group)
		}
		return nil
	})
	return i, err
}

// Applied returns how many entries of all Raft groups node i has applied.
func (c *Nodes) Applied(ctx context.Context, i int) (n uint64, err error) {
	s, err := c.Status(ctx, i)
	for _, g := range s.Groups {
		n += g.Applied
	}
	return n, err
}

// Terms returns the highest term of each Raft group on any node, by group.
func (c *Nodes) Terms(ctx context.Context) ([]bridge.Term, error) {
	var out []bridge.Term
	for i := range c.List {
		s, err := c.Status(ctx, i)
		if err != nil {
			return nil, err
		}
		for k, g := range s.Groups {
			if k == len(out) {
				out = append(out, 0)
			}
			out[k] = max(out[k], g.Term)
		}
	}
	return out, nil
}
