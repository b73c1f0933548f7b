package bench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/internal/mono"
)

// crowdAtCentrifugo sends the same crowd to one Centrifugo, which verifies the same tokens.
func (b *bench) crowdAtCentrifugo(ctx context.Context, s *Scenario) (map[string]map[string]float64, error) {
	var w walls
	w.requireTokens()
	order := &crowdOrder{Centrifugo: true, Tokens: make([]string, b.clientsOf(s))}
	if s.certificate != "" {
		cert := filepath.Join(b.o.Dir, certificateFile)
		err1 := w.requireTLS(b.o.Dir, s.certificate)
		pem, err2 := os.ReadFile(cert)
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		order.Certificate = pem
	}
	sys, err := b.newContender(ctx, s, ServerCentrifugo, w)
	if err != nil {
		return nil, err
	}
	defer sys.close()
	order.Node = sys.hosts[0]
	for i := range order.Tokens {
		order.Tokens[i] = sys.token()
	}
	crowd, err := b.startCrowdWorker(s, filepath.Join(b.o.Dir, "centrifugo-crowd.log"))
	if err != nil {
		return nil, err
	}
	defer crowd.close()
	load, err := newLoad(1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	m := &measurement{b: b, s: s, server: ServerCentrifugo, sys: sys, load: load}
	if err := errors.Join(m.open(ctx, sys.clients(bystanders)), m.pace(ctx, b.o.Warmup)); err != nil {
		return nil, err
	}
	load.collect()
	before, _, err := sys.usage()
	if err != nil {
		return nil, err
	}
	during, end := context.WithCancel(ctx)
	defer end()
	var records errgroup.Group
	records.Go(func() error { return m.pace(during, 2*crowdLimit) })
	cores, began := b.meterCores(), time.Now()
	back, err := crowd.ask(ctx, workerOrder{Crowd: order})
	for err == nil && back.Ready < int64(len(order.Tokens)) && time.Since(began) < crowdLimit {
		_ = mono.Sleep(ctx, lookEvery) // If ctx has ended, ask says so.
		back, err = crowd.ask(ctx, workerOrder{})
	}
	end()
	if flowed := records.Wait(); !errors.Is(flowed, context.Canceled) {
		err = errors.Join(err, flowed)
	}
	use, _, err1 := sys.usage()
	generator, err2 := usageOf(crowd.Cmd.Process.Pid)
	if err := errors.Join(err, err1, err2, sys.died()); err != nil {
		return nil, err
	}
	clients := float64(len(order.Tokens))
	v := map[string]float64{"conns": clients, "not_back": clients - float64(back.Ready), "rss_mb": float64(use.rss) / 1e6, "generator_s": generator.cpu.Seconds()}
	if v["not_back"] == 0 {
		v["resume_s"], v["client_cpu_ms"] = time.Unix(0, back.LastReady).Sub(began).Seconds(), millis(use.cpu-before.cpu)/clients
	}
	if got := load.collect().groups[0]; got.n > 0 {
		latencies(v, "", &got)
		cores.note(v, "")
	}
	return map[string]map[string]float64{ServerCentrifugo: v}, nil
}
