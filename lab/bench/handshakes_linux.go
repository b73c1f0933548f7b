package bench

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tidewire/tidewire/internal/mono"
)

// The scenarios crowds-… send a crowd with tokens to the first node, and watch the clients that were there before, a
// backend, and the cluster.

// crowdLimit is how long a crowd keeps trying.
const crowdLimit = 2 * time.Minute

// crowdMemoryMiB is the memory limit of the nodes, which is the default of the Helm chart.
const crowdMemoryMiB = 1024

// A crowdOrder tells a worker to send a crowd. Client i has Tokens[i], and subscribes to a key of its own.
type crowdOrder struct {
	Node, Topic string
	Centrifugo  bool   // the server is Centrifugo
	Certificate []byte // PEM; empty: no TLS
	Tokens      []string

	Since           string     // not empty: a client is back when it has replayed from then on
	ReadsListSlowly bool       // all subscribe to the state of the whole topic instead, see readSlowly
	App             *appTopics // not nil: the clients are apps
	AudienceOf      string     // not empty: all subscribe to this subject instead, and read it in batches, which costs the load little
}

// firstCrowdKey is the key of a crowd's first client. The earlier clients have a lower one.
const firstCrowdKey = 1000

// send starts the crowd, and does not wait for it.
func (o *crowdOrder) send(load *Load) error {
	addr, err := netip.ParseAddrPort(o.Node)
	if err != nil {
		return err
	}
	var secure *tls.Config
	if len(o.Certificate) > 0 {
		// A post-quantum key share would cost the load more than it costs the node.
		secure = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: addr.Addr().String(), CurvePreferences: []tls.CurveID{tls.X25519}}
		secure.RootCAs.AppendCertsFromPEM(o.Certificate)
	}
	clients := make([]client, len(o.Tokens))
	for i, token := range o.Tokens {
		clients[i] = client{dialect: speakTidewire, addr: addr, host: o.Node, path: "/ws", tls: secure, token: token, subject: "/" + o.Topic + "/" + keyName(firstCrowdKey+i), backsOff: true, since: o.Since}
		if o.ReadsListSlowly {
			clients[i].subject, clients[i].slowList, clients[i].small, clients[i].several = "/"+o.Topic+"/*", true, true, true
		}
		if o.App != nil {
			clients[i].app = o.App.newApp(i)
		}
		if o.AudienceOf != "" {
			clients[i].subject, clients[i].audience = o.AudienceOf, true
		}
	}
	for i := range clients {
		if c := &clients[i]; o.Centrifugo {
			c.dialect, c.path, c.subject = speakCentrifuge, centrifugoPath, keyName(firstCrowdKey+i)
		}
	}
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1) // The thread keeps its slot while it waits, and the handshakes need one too.
	t := load.threads[0]
	t.do(func() { t.add(clients) })
	if o.ReadsListSlowly {
		t.do(func() { t.readSlowly(0, slowReadBytes) })
	}
	if o.AudienceOf != "" {
		t.do(func() { t.readSlowly(0, readSize) })
	}
	return nil
}

// startCrowdWorker starts the crowd's process. Its priority is low, so that it delays neither the earlier clients nor the nodes.
//
// A handshake with P-256 costs the client more than the server. With only what Kafka and the other nodes leave of a core,
// the clients would time out in their own queue while the server idles. So that crowd may use the server's cores too.
func (b *bench) startCrowdWorker(s *Scenario, log string) (*worker, error) {
	w, err := startWorker(slices.Concat([]string{"nice", "-n", "10"}, b.o.WorkerCommand), log)
	if err != nil || s.certificate != keyP256 {
		return w, err
	}
	if err := pinProcess(w.Cmd.Process.Pid, slices.Concat(b.o.ServerCPUs, b.o.LoadCPUs)); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// A crowdRun is a measurement with a crowd.
type crowdRun struct {
	*measurement
	nodes   *tidewire
	walls   walls
	resumer *resumer

	wants crowdOrder                  // what the crowd subscribes to; zero: a key of the nodes' topic
	limit time.Duration               // replaces crowdLimit, unless it is zero
	stay  func(context.Context) error // runs while the whole crowd is subscribed; may be nil
	back  workerResult                // what the crowd had got at the end of measureCrowd
}

// crowdWalls returns the settings of the nodes that get a crowd.
func (b *bench) crowdWalls(s *Scenario, server string) (walls, error) {
	w := walls{old: server == ServerOld, previous: server == ServerPrevious}
	w.requireTokens()
	w.env = append(append(w.env, crowdCacheTTL), b.crowdRuntime(s)...)
	if s.certificate != "" {
		if err := w.requireTLS(b.o.Dir, s.certificate); err != nil {
			return w, err
		}
	}
	if s.forwarder != "" {
		w.env = append(w.env, "TIDEWIRE_PROXY_PROTOCOL=true", "TIDEWIRE_TRUSTED_PROXIES="+forwarderSource)
	}
	return w, nil
}

// crowdRuntime returns the settings of Go's runtime for a server that gets a crowd. Centrifugo gets the same as the
// nodes, because the number of threads changes the earlier clients' latency.
func (b *bench) crowdRuntime(s *Scenario) []string {
	env := []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", crowdMemoryMiB)}
	given := slices.IndexFunc(b.o.NodeEnv, func(v string) bool { return strings.HasPrefix(v, "GOMAXPROCS=") })
	switch {
	case s.threads > 0:
		return append(env, fmt.Sprint("GOMAXPROCS=", s.threads))
	case given >= 0:
		return append(env, b.o.NodeEnv[given])
	case len(b.o.ServerCPUs) == 1:
		return append(env, "GOMAXPROCS=2") // This is what Go chooses in a container with a limit of one core.
	}
	return env
}

// startCrowdRun starts nodes, and the load for their earlier clients. The caller must close the result.
func (b *bench) startCrowdRun(ctx context.Context, s *Scenario, server string, w walls) (*crowdRun, error) {
	nodes, err := b.startTidewire(ctx, b.keysOf(s), w)
	if err != nil {
		return nil, err
	}
	load, err := newLoad(1)
	if err != nil {
		nodes.close()
		return nil, err
	}
	return &crowdRun{measurement: &measurement{b: b, s: s, server: server, sys: nodes, load: load}, nodes: nodes, walls: w}, nil
}

// close ends what startCrowdRun has started.
func (r *crowdRun) close() {
	_ = r.load.Close()
	r.nodes.close()
}

func (b *bench) handshakes(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	w, err := b.crowdWalls(s, server)
	if err != nil {
		return nil, err
	}
	r, err := b.startCrowdRun(ctx, s, server, w)
	if err != nil {
		return nil, err
	}
	defer r.close()
	if s.certificate == keyRSA4096 { // On a slow core, these signatures alone take most of crowdLimit.
		r.limit = crowdLimit * 3 / 2
	}
	return r.measure(ctx)
}

// measure watches the earlier clients before and during the crowd, and checks that they have got all records.
func (r *crowdRun) measure(ctx context.Context) (_ map[string]map[string]float64, err error) {
	b, v := r.b, map[string]float64{}
	if err := r.measureUsual(ctx, v); err != nil {
		return nil, err
	}
	b.prof.start(b, r.s.Name+"-"+r.server, r.nodes.cluster.List[0].Admin, resumeEvery+b.o.Duration)
	defer b.prof.wait()
	if err := r.measureCrowd(ctx, v); err != nil {
		return nil, errors.Join(err, r.nodes.died())
	}
	if v["closed"] == 0 { // Otherwise the records of the closed clients never come.
		err = r.drain(ctx, v, int64(r.sent)*bystanders)
	}
	return map[string]map[string]float64{r.server: v}, err
}

// measureUsual connects the earlier clients, and measures their latency without a crowd.
func (r *crowdRun) measureUsual(ctx context.Context, v map[string]float64) error {
	if err := r.open(ctx, r.nodes.clients(bystanders)); err != nil {
		return err
	}
	if err := r.pace(ctx, r.b.o.Warmup); err != nil {
		return err
	}
	r.load.collect()
	cores := r.b.meterCores()
	pid, window := r.nodes.cluster.List[0].Proc.Cmd.Process.Pid, r.b.o.Duration/2
	before, err1 := usageOf(pid)
	err2 := r.pace(ctx, window)
	after, err3 := usageOf(pid)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	v["usual_cores"] = (after.cpu - before.cpu).Seconds() / window.Seconds()
	usual := r.load.collect().groups[0]
	if usual.n == 0 {
		return errNothing
	}
	v["usual_p50_ms"] = millis(usual.quantile(0.5))
	cores.note(v, "usual_")
	return nil
}

// order returns the order for the crowd, which connects to addr.
func (r *crowdRun) order(addr string) (*crowdOrder, error) {
	o, token := new(r.wants), r.nodes.token
	if o.Topic != "" {
		token = r.walls.tokens(o.Topic)
	}
	o.Node, o.Topic, o.Tokens = addr, cmp.Or(o.Topic, r.nodes.topic), make([]string, r.b.clientsOf(r.s))
	for i := range o.Tokens {
		if o.App != nil {
			o.Tokens[i] = r.walls.token(appKey(i), o.App.newApp(i).permissions())
		} else {
			o.Tokens[i] = token()
		}
	}
	if r.walls.tls == nil {
		return o, nil
	}
	var err error
	o.Certificate, err = os.ReadFile(filepath.Join(r.b.o.Dir, certificateFile))
	return o, err
}

// measureCrowd sends the crowd, and waits until all are subscribed or the time is over.
func (r *crowdRun) measureCrowd(ctx context.Context, v map[string]float64) error {
	cluster := r.nodes.cluster
	node := cluster.List[0]
	addr := node.Client
	if r.s.forwarder != "" {
		proxy, front, err := r.b.startForwarder(ctx, r.s.forwarder, cluster.Dir, node.Client, r.b.clientsOf(r.s))
		if err != nil {
			return err
		}
		defer proxy.Kill()
		addr = front
	}
	order, err := r.order(addr)
	if err != nil {
		return err
	}
	crowd, err := r.b.startCrowdWorker(r.s, filepath.Join(cluster.Dir, "crowd.log"))
	if err != nil {
		return err
	}
	defer crowd.close()
	r.resumer, err = newResumer(ctx, r.nodes)
	if err != nil {
		return err
	}
	defer r.resumer.close()
	terms, err1 := r.sumOfTerms(ctx)
	before, err2 := usageOf(node.Proc.Cmd.Process.Pid)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	r.load.collect()
	cores, began := r.b.meterCores(), time.Now()
	back, err := r.watch(ctx, v, func(ctx context.Context) (workerResult, error) {
		back, err := crowd.ask(ctx, workerOrder{Crowd: order})
		for err == nil && back.Ready < int64(len(order.Tokens)) && time.Since(began) < cmp.Or(r.limit, crowdLimit) {
			_ = mono.Sleep(ctx, lookEvery) // If ctx has ended, ask says so.
			back, err = crowd.ask(ctx, workerOrder{})
		}
		if err == nil && r.stay != nil {
			if err := r.stay(ctx); err != nil {
				return back, err
			}
			back, err = crowd.ask(ctx, workerOrder{})
		}
		return back, err
	})
	if err != nil {
		return err
	}
	r.back = back
	window := r.load.collect()
	cores.note(v, "")
	after, err1 := usageOf(node.Proc.Cmd.Process.Pid)
	generator, err2 := usageOf(crowd.Cmd.Process.Pid)
	termsAfter, err3 := r.sumOfTerms(ctx)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	clients, cpu := float64(len(order.Tokens)), after.cpu-before.cpu
	v["conns"], v["not_back"], v["elections"] = clients, clients-float64(back.Ready), float64(termsAfter-terms)
	v["closed"], v["rss_mb"], v["generator_s"] = float64(window.count.closed+back.Closed), float64(after.rss)/1e6, generator.cpu.Seconds()
	v["peak_mb"], v["peak_ratio"] = float64(after.peak)/1e6, float64(after.peak)/(crowdMemoryMiB<<20)
	if order.App != nil {
		v["refused_ops"] = float64(back.Refused)
	}
	if v["not_back"] == 0 && cpu > 0 {
		took := time.Unix(0, back.LastReady).Sub(began)
		v["resume_s"], v["client_cpu_ms"], v["back_ratio"] = took.Seconds(), millis(cpu)/clients, took.Seconds()/cpu.Seconds()
	}
	if window.groups[0].n > 0 {
		latencies(v, "", &window.groups[0])
		v["p50_ratio"] = v["p50_ms"] / v["usual_p50_ms"]
	}
	return nil
}

// sumOfTerms returns a number that grows with each election.
func (r *crowdRun) sumOfTerms(ctx context.Context) (sum int64, err error) {
	terms, err := r.nodes.cluster.Terms(ctx)
	for _, term := range terms {
		sum += int64(term)
	}
	return sum, err
}

// watch calls crowd. Meanwhile it sends records, lets a backend publish and an earlier client resume, and asks whether the node is ready.
func (r *crowdRun) watch(ctx context.Context, v map[string]float64, crowd func(context.Context) (workerResult, error)) (workerResult, error) {
	publish, err := r.backend()
	if err != nil {
		return workerResult{}, err
	}
	during, end := context.WithCancel(ctx)
	defer end()
	var watchers sync.WaitGroup
	repeat := func(f func()) {
		watchers.Go(func() {
			for f(); mono.Sleep(during, lookEvery) == nil; {
				f()
			}
		})
	}
	var waits histogram
	var failed, unready float64
	var flowed error
	repeat(func() {
		began := time.Now()
		if err := publish(ctx); err != nil {
			failed++
			r.b.o.Progress("  a backend's publish failed: %v", err)
		}
		waits.add(int64(time.Since(began)))
	})
	repeat(func() {
		if _, err := r.nodes.cluster.Get(ctx, 0, "/readyz"); err != nil {
			unready++
			if unready == 1 {
				r.b.o.Progress("  the first failed /readyz: %v", err)
			}
		}
	})
	var resumeWait time.Duration
	var resumesFailed float64
	watchers.Go(func() {
		_ = mono.Sleep(ctx, 2*minBackoff) // By then the crowd has arrived. A short one may be over before a second resume.
		resumes := ctx
		if r.limit > 0 { // A crowd that is cut off goes on, and so might the resume's wait.
			resumes = during
		}
		resumeWait, resumesFailed = r.resumer.run(resumes, during)
	})
	watchers.Go(func() { flowed = r.pace(during, 2*crowdLimit) })
	back, err := crowd(ctx)
	end()
	watchers.Wait()
	v["publish_p50_s"], v["publish_max_s"] = waits.quantile(0.5).Seconds(), time.Duration(waits.max).Seconds()
	v["publish_failed"], v["unready"] = failed, unready
	v["other_resume_s"], v["other_resume_failed"] = resumeWait.Seconds(), resumesFailed
	if errors.Is(flowed, context.Canceled) {
		flowed = nil
	}
	return back, errors.Join(err, flowed)
}

// backend returns a function that publishes a record that no client gets, over a new connection to the node.
func (r *crowdRun) backend() (publish func(context.Context) error, err error) {
	subject := "/" + r.nodes.topic + "/backend"
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"sub": "backend", "exp": time.Now().Add(wallsFor).Unix(), "tidewire": map[string][]string{"pub": {subject}},
	}).SignedString(r.walls.secret)
	url := "http://" + r.nodes.hosts[0] + "/publish" + subject
	if r.walls.tls != nil {
		url = "https" + strings.TrimPrefix(url, "http")
	}
	client := &http.Client{Timeout: attemptTimeout, Transport: &http.Transport{TLSClientConfig: r.nodes.tls[0], DisableKeepAlives: true}}
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("1"))
		if err != nil {
			return err
		}
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set("Content-Type", "application/json")
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			reason, _ := io.ReadAll(io.LimitReader(resp.Body, 300)) // The status is enough if this fails.
			return fmt.Errorf("the publish got %s: %s", resp.Status, reason)
		}
		return nil
	}, err
}
