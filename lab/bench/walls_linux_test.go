package bench

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Tidewire delivers every record without TLS and tokens, with either, and with both.
func TestBenchWithTLSAndTokens(t *testing.T) {
	o := local(t)
	o.ClusterSize, o.Scenarios = 1, "secure-200"
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"secure-200 tidewire", "secure-200 tidewire+jwt", "secure-200 tidewire+tls", "secure-200 tidewire+tls+jwt"})
	if tls := r.Settings["TLS of the clients"]; !strings.HasPrefix(tls, "TLS 1.3, TLS_") {
		t.Errorf("the report describes TLS as %q", tls)
	}
}

// Values that are Avro or Protobuf in Kafka all arrive, as those that are JSON do.
func TestBenchOfSchemas(t *testing.T) {
	o := local(t)
	o.ClusterSize, o.Scenarios = 1, "schemas"
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"schemas tidewire", "schemas tidewire+avro", "schemas tidewire+protobuf"})
}

// The load generator reads compressed messages as it reads plain ones.
func TestBenchOfCompression(t *testing.T) {
	o := local(t)
	o.ClusterSize, o.Scenarios = 1, "compress-all"
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"compress-all tidewire", "compress-all tidewire+deflate", "compress-all tidewire+chained"})
}

// The secure scenarios compare variants of Tidewire with each other, and no other servers. Ordinary
// scenarios run plain Tidewire, without variants.
func TestServersOfScenarios(t *testing.T) {
	o := Options{Local: true, Servers: []string{ServerTidewire, ServerFloor, ServerCentrifugo}, Centrifugo: "x", Old: "x"}
	secure := 0
	for _, s := range Scenarios() {
		if s.Name == "members" || s.Name == "schemas" || s.Name == "edges" || s.Name == "presence" || strings.HasPrefix(s.Name, "compress-") {
			continue
		}
		if s.Name == "state" {
			if got := s.possible(&o); !slices.Equal(got, []string{"tidewire", "tidewire+mapping", "old", "old+mapping"}) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if s.Name == "state-memory" {
			if got := s.possible(&o); !slices.Equal(got, []string{"tidewire+mapping"}) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if want := map[string][]string{"lists": {ServerTidewire, ServerOld}, "lists-writes": {ServerTidewire}}[s.Name]; want != nil {
			if got := slices.DeleteFunc(s.possible(&o), func(name string) bool { return name == ServerPostgres }); !slices.Equal(got, want) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		compared := []string{ServerTidewire, ServerCentrifugo, ServerOld, ServerConsumer}
		if want := map[string][]string{
			"replicated": compared, "replicated-slow": compared, "clients-150000": {ServerTidewire, ServerOld}, "million": {ServerTidewire},
			"peer-table": {ServerTidewire, ServerOld},
		}[s.Name]; want != nil {
			if got := s.possible(&o); !slices.Equal(got, want) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if s.kind == kindNight { // The older build is measured within the same run.
			if got := s.possible(&o); !slices.Equal(got, []string{ServerTidewire}) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if s.kind == kindWake {
			o := o
			o.Previous = "x"
			want := []string{ServerTidewire, ServerPrevious}
			if strings.HasPrefix(s.Name, "wake-dense-") {
				want = []string{ServerTidewire, ServerOld}
			}
			if s.Name == "wake-cached-lone" || s.Name == "wake-cached-16" {
				want = []string{ServerTidewire, ServerCentrifugo, ServerPrevious}
			}
			if got := s.possible(&o); !slices.Equal(got, want) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if s.kind == kindCrowd {
			want, o := []string{ServerTidewire, ServerPrevious, ServerOld}, o
			o.Previous = "x"
			switch s.Name {
			case "crowds-plain", "crowds-p256", "crowds-rsa2048":
				want = []string{ServerTidewire, ServerCentrifugo, ServerPrevious, ServerOld}
			case "crowds-slow-lists", "crowds-mixed-plain-1", "crowds-mixed-plain-2", "crowds-mixed-p256-1", "crowds-mixed-p256-2", "crowds-busy":
				want = []string{ServerTidewire, ServerPrevious}
			}
			if got := s.possible(&o); !slices.Equal(got, want) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if strings.HasPrefix(s.Name, "peer-") || s.Name == "night-live" {
			if got := s.possible(&o); !slices.Equal(got, []string{ServerTidewire, ServerCentrifugo, ServerOld}) {
				t.Errorf("%s: %v", s.Name, got)
			}
			continue
		}
		if !strings.HasPrefix(s.Name, "secure-") {
			if slices.ContainsFunc(s.possible(&o), func(name string) bool { return strings.Contains(name, "+") }) {
				t.Errorf("%s: %v", s.Name, s.possible(&o))
			}
			if got := slices.Contains(s.possible(&o), ServerFloor); got != (s.Name != "storm" && s.Name != "dead" && s.Name != "latency" && s.Name != "ingest" && s.Name != "filter") {
				t.Errorf("%s on the floor: %v", s.Name, got)
			}
			continue
		}
		secure++
		if got, want := s.possible(&o), []string{ServerTidewire, ServerJWT, ServerTLS, ServerTLSJWT}; !slices.Equal(got, want) || !s.LocalOnly {
			t.Errorf("%s: %v", s.Name, got)
		}
	}
	if secure != 3 {
		t.Errorf("%d scenarios", secure)
	}
}

// A bench can measure a running cluster that requires TLS and a token. The node refuses clients
// that lack either: so the scenarios really measure what TLS and tokens cost.
func TestTLSAndTokensAreRequired(t *testing.T) {
	o := local(t)
	o.ClusterSize = 1
	b := &bench{o: o, began: time.Now(), brokers: o.Brokers, report: &Report{}}
	if err := b.o.fill(); err != nil {
		t.Fatal(err)
	}
	w, err := b.wallsOf(ServerTLSJWT)
	if err != nil {
		t.Fatal(err)
	}
	sys, err := b.startTidewire(t.Context(), 1, w)
	if err != nil {
		t.Fatal(err)
	}
	defer sys.close()
	joined := tiny(t, Options{Nodes: sys.hosts, Admin: []string{sys.cluster.List[0].Admin}, Brokers: o.Brokers, Topic: sys.topic, TLS: w.tls, Token: w.tokens(sys.topic)(), Scenarios: "fanout-50"})
	r, err := runEnough(t, joined, whatever)
	check(t, r, err, []string{"fanout-50 tidewire"})
	for want, change := range map[string]func(o *Options){
		"use https:// or wss://":        func(o *Options) { o.TLS = nil },
		"unauthenticated":               func(o *Options) { o.Token = "" },
		"401 Unauthorized":              func(o *Options) { o.Token += "x" },
		"forbidden":                     func(o *Options) { o.Token = w.tokens("other")() },
		"failed to verify certificate:": func(o *Options) { o.TLS = o.TLS.Clone(); o.TLS.RootCAs = nil },
	} {
		o := joined
		change(&o)
		if r, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q: %v, %v", want, err, r)
		}
	}
}

func TestEachTokenHasItsOwnUser(t *testing.T) {
	w := walls{secret: []byte(strings.Repeat("s", 32))}
	next := w.tokens("t")
	if a, b := next(), next(); a == b || strings.Count(a, ".") != 2 {
		t.Errorf("%s, %s", a, b)
	}
	if (walls{}).tokens("t") != nil {
		t.Error("there are tokens without a secret")
	}
}

// The report says so if the load generator was busy nearly all the time, or if too many records
// came too late to count.
func TestKeptUp(t *testing.T) {
	for _, c := range []struct {
		busy       float64 // per cent
		sent, came int64
		want       []string
	}{
		{busy: 10, sent: 1000, came: 990},
		{busy: 95, sent: 1000, came: 1000, want: []string{"s, x: the load did not keep up: it was busy, or waited for a core, more than 90% of"}},
		{busy: 10, sent: 1000, came: 900, want: []string{"s, x: the load or the server did not keep up: only 90% of a window"}},
	} {
		b := &bench{o: Options{Threads: 1, Progress: t.Logf}, report: &Report{}}
		m := &measurement{b: b, s: &Scenario{Name: "s"}, server: "x"}
		m.keptUp(map[string]float64{"load_busy": c.busy}, c.sent, c.came)
		if !slices.EqualFunc(b.report.Problems, c.want, strings.HasPrefix) {
			t.Errorf("%+v: %q", c, b.report.Problems)
		}
	}
}
