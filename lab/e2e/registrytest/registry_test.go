package registrytest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const runner = "../../../testdata/registry/run.sh"

// installed skips the test if the registry cannot be installed, and says why. With
// TIDEWIRE_TEST_REGISTRY=required, it fails the test instead.
func installed(t *testing.T) {
	t.Helper()
	installedBy(t, runner)
}

// installedBy is installed for the programs of any script.
func installedBy(t *testing.T, script string) {
	t.Helper()
	mode := os.Getenv("TIDEWIRE_TEST_REGISTRY")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_REGISTRY=off")
	}
	out, err := exec.CommandContext(t.Context(), script).CombinedOutput()
	switch {
	case err == nil:
	case mode == "required":
		t.Fatalf("TIDEWIRE_TEST_REGISTRY=required, but %v: %s", err, out)
	default:
		t.Skipf("NOT RUN: %s cannot install its programs here: %v: %s", script, err, out)
	}
}

// aRegistry is a registry in a process of its own, and a proxy in front of it that can spoil its
// answers.
type aRegistry struct {
	url     string // where the registry offers Confluent's API
	process *child.Process
	truth   http.Handler // forwards requests to the registry
	proxy   *httptest.Server
	spoil   atomic.Pointer[http.HandlerFunc] // answers instead of the registry, if it is not nil
}

// api is the path at which Apicurio offers the API of Confluent's registry.
const api = "/apis/ccompat/v7"

func startRegistry(t *testing.T) *aRegistry {
	t.Helper()
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	at := &url.URL{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", ports[0])}
	truth := httputil.NewSingleHostReverseProxy(at)
	truth.ErrorLog = log.New(io.Discard, "", 0) // errors are expected: the tests stop the registry
	r := &aRegistry{url: at.String() + api, truth: truth, process: nodetest.Program(t, "the registry", exec.Command(runner, "serve", strconv.Itoa(ports[0])))}
	r.proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if spoil := r.spoil.Load(); spoil != nil {
			(*spoil)(w, q)
			return
		}
		truth.ServeHTTP(w, q)
	}))
	t.Cleanup(r.proxy.Close)
	return r
}

// ready reports whether the registry answers. Its first search for a schema is slow, and nodes wait
// for only two seconds, so ready makes it search once.
func (r *aRegistry) ready() bool {
	for path, status := range map[string]int{"/subjects": http.StatusOK, "/schemas/ids/1000000": http.StatusNotFound} {
		resp, err := http.Get(r.url + path)
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		if resp.StatusCode != status {
			return false
		}
	}
	return true
}

// register registers a schema, and returns its id.
func (r *aRegistry) register(t *testing.T, subject, text string) uint32 {
	t.Helper()
	body, err := json.Marshal(map[string]string{"schema": text})
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.Post(r.url+"/subjects/"+subject+"/versions", "application/json", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	var is struct{ ID uint32 }
	if err != nil || json.Unmarshal(answer, &is) != nil || is.ID == 0 {
		t.Fatalf("register %s: %d %s %v", text, resp.StatusCode, answer, err)
	}
	return is.ID
}
