package faults

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/tidewire/tidewire/internal/child"
)

// burn starts processes that keep cores busy, at normal priority. They end when stop is
// called, or at the latest a minute after d.
func burn(dir string, count int, d time.Duration) (stop func(), err error) {
	var list []*child.Process
	stop = func() {
		for _, p := range list {
			p.Kill()
		}
	}
	for range count {
		// The loop runs in the shell itself, so killing the shell leaves no process.
		script := fmt.Sprintf("end=$(($(date +%%s)+%d)); while :; do i=0; while [ $i -lt 1000000 ]; do i=$((i+1)); done; [ $(date +%%s) -lt $end ] || exit; done", int((d+time.Minute)/time.Second))
		p, err := child.Start(exec.Command("sh", "-c", script), filepath.Join(dir, "burn.log"))
		if err != nil {
			stop()
			return nil, err
		}
		list = append(list, p)
	}
	return stop, nil
}
