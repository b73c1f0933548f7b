package main

import (
	"bytes"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/node"
)

// Each command line prints the right text to the right output, and has the right exit code: 0 for
// success, 1 for a failure, 2 for wrong usage or configuration, 3 if `check --strict` finds
// something.
func TestCommandLine(t *testing.T) {
	for _, v := range config.Variables() {
		t.Setenv(v.Name, "") // an empty variable counts as not set
	}
	required := map[string]string{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "kafka:9092", "TIDEWIRE_KAFKA_TOPICS": "prices", "TIDEWIRE_AUTH": "none"}
	const noLogin = "require tokens with TIDEWIRE_AUTH=jwt, keep the port to this machine with TIDEWIRE_LISTEN=127.0.0.1:8080, or leave it open with TIDEWIRE_AUTH=none"
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/healthz" {
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer healthy.Close()
	secure := httptest.NewTLSServer(healthy.Config.Handler)
	defer secure.Close()
	starting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			http.Error(w, "no Kafka", http.StatusServiceUnavailable)
		}
	}))
	defer starting.Close()
	sick := httptest.NewServer(http.NotFoundHandler())
	defer sick.Close()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	for _, tc := range []struct {
		name           string
		args           []string
		env            map[string]string
		code           int
		stdout, stderr string // "": must be empty
	}{
		{"help", []string{"-h"}, nil, 0, "TIDEWIRE_KAFKA_BROKERS", ""},
		{"help for check", []string{"check", "-h"}, nil, 0, "--strict", ""},
		{"version", []string{"version"}, nil, 0, node.Version(), ""},
		{"config", []string{"config"}, required, 0, "TIDEWIRE_KAFKA_TOPICS=prices", ""},
		{"a format without effect", nil, with(required, "TIDEWIRE_KAFKA_FORMATS", "pirces=json"), 2, "", "pirces=json"},
		{"check", []string{"check"}, with(required, "TIDEWIRE_STATE", "pirces"), 0, "pirces", ""},
		{"check for a deployment", []string{"check", "--strict"}, with(required, "TIDEWIRE_STATE", "pirces"), 3, "no effect", ""},
		{"a variable that there is not", []string{"check", "--strict"}, with(required, "TIDEWIRE_STATE", "", "TIDEWIRE_GROUP", "3"), 3, "TIDEWIRE_GROUPS?", ""},
		{"a misspelt variable", []string{"check"}, with(required, "TIDEWIRE_STATE", "", "TIDEWIRE_GROUP", "3"), 2, "TIDEWIRE_GROUPS?", "rename it to TIDEWIRE_GROUPS"},
		{"another program's variable", []string{"check"}, with(required, "TIDEWIRE_GROUP", "", "TIDEWIRE_HOME", "/opt"), 0, "TIDEWIRE_HOME", ""},
		{"all is well", []string{"check", "--strict"}, with(required, "TIDEWIRE_GROUP", "", "TIDEWIRE_HOME", "", "TIDEWIRE_LISTEN", "127.0.0.1:0"), 0, "127.0.0.1:0", ""},
		{"start without a login", nil, with(required, "TIDEWIRE_AUTH", "", "TIDEWIRE_LISTEN", ""), 2, "", noLogin},
		{"check without a login", []string{"check"}, with(required, "TIDEWIRE_AUTH", "", "TIDEWIRE_LISTEN", ""), 2, "", noLogin},
		{"nothing set", []string{"config"}, nil, 2, "", "TIDEWIRE_KAFKA_BROKERS"},
		{"start with nothing set", nil, nil, 2, "", "TIDEWIRE_KAFKA_TOPICS"},
		{"no such command", []string{"serve"}, nil, 2, "", `unknown command "serve"`},
		{"two commands", []string{"config", "version"}, nil, 2, "", "one command at most"},
		{"healthy", []string{"healthcheck"}, map[string]string{"TIDEWIRE_ADMIN_LISTEN": healthy.Listener.Addr().String()}, 0, "", ""},
		{"healthy over TLS", []string{"healthcheck"}, map[string]string{"TIDEWIRE_ADMIN_LISTEN": secure.Listener.Addr().String(), "TIDEWIRE_ADMIN_TLS_CERT": "cert.pem"}, 0, "", ""},
		{"healthy, not ready", []string{"healthcheck", "--ready"}, map[string]string{"TIDEWIRE_ADMIN_LISTEN": starting.Listener.Addr().String()}, 1, "", "503 Service Unavailable no Kafka"},
		{"sick", []string{"healthcheck"}, map[string]string{"TIDEWIRE_ADMIN_LISTEN": sick.Listener.Addr().String()}, 1, "", "404"},
		{"address in use", nil, map[string]string{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "kafka:9092", "TIDEWIRE_KAFKA_TOPICS": "prices",
			"TIDEWIRE_LISTEN": "127.0.0.1:0", "TIDEWIRE_ADMIN_LISTEN": taken.Addr().String()}, 1, "", "TIDEWIRE_ADMIN_LISTEN"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for name, value := range tc.env {
				t.Setenv(name, value)
			}
			var stdout, stderr bytes.Buffer
			if code := run(tc.args, &stdout, &stderr); code != tc.code {
				t.Errorf("exit code %d, want %d", code, tc.code)
			}
			for _, out := range []struct{ what, got, want string }{{"stdout", stdout.String(), tc.stdout}, {"stderr", stderr.String(), tc.stderr}} {
				if !strings.Contains(out.got, out.want) || out.want == "" && out.got != "" {
					t.Errorf("%s: %q, want %q", out.what, out.got, out.want)
				}
			}
		})
	}
}

// with returns env with more variables: names and values in turn.
func with(env map[string]string, more ...string) map[string]string {
	out := maps.Clone(env)
	for i := 0; i < len(more); i += 2 {
		out[more[i]] = more[i+1]
	}
	return out
}
