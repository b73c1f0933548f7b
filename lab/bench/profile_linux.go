package bench

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// A profiler writes a CPU profile and a heap profile of the node under test to a folder, for each
// measured window.
type profiler struct {
	dir    string // empty: write no profiles
	taking sync.WaitGroup

	mu    sync.Mutex
	taken map[string]int
}

// start starts to record a profile during a window. wait returns when it has been written.
func (p *profiler) start(b *bench, scenario, admin string, d time.Duration) {
	seconds := int(d/time.Second) - 1 // it must be complete before the window ends
	if p.dir == "" || seconds < 1 {
		return
	}
	p.mu.Lock()
	if p.taken == nil {
		p.taken = make(map[string]int)
	}
	p.taken[scenario]++
	path := filepath.Join(p.dir, fmt.Sprintf("%s-%d", scenario, p.taken[scenario]))
	p.mu.Unlock()
	p.taking.Go(func() {
		err := p.write(path+".pprof", admin, fmt.Sprint("profile?seconds=", seconds), d)
		if err == nil { // The window is not over yet, so the heap is still that of the load.
			err = p.write(path+".heap", admin, "heap", 0)
		}
		if err != nil {
			b.o.Progress("NOTE: no profile: %v", err)
		}
	})
}

func (p *profiler) wait() { p.taking.Wait() }

func (p *profiler) write(path, admin, profile string, takes time.Duration) error {
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return err
	}
	var data bytes.Buffer
	if err := saveProfile(&data, admin, profile, takes); err != nil {
		return err
	}
	return os.WriteFile(path, data.Bytes(), 0o644)
}

// saveProfile asks a node for one of Go's profiles, whose name may have a query.
func saveProfile(to io.Writer, admin, profile string, takes time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), takes+adminWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+admin+"/debug/pprof/"+profile, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", req.URL, resp.Status)
	}
	_, err = io.Copy(to, io.LimitReader(resp.Body, 64<<20))
	return err
}
