package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// Schemas can be fetched from a registry that requires a client certificate, a token from another
// service, and the headers of Confluent Cloud.
func TestRegistryCredentials(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	cert, key := ca.Write(t, dir, 2)
	authority := filepath.Join(dir, "ca.pem")
	certtest.WriteFile(t, authority, ca.PEM)
	var tokens atomic.Int64
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if user, password, _ := q.BasicAuth(); user != "id" || password != "s3cret" || q.FormValue("scope") != "read schemas" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"t%d","token_type":"bearer","expires_in":3600}`, tokens.Add(1))
	}))
	t.Cleanup(issuer.Close)
	registry := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		h := q.Header
		if h.Get("Authorization") != "Bearer t1" || h.Get("target-sr-cluster") != "lsrc-1" || h.Get("Confluent-Identity-Pool-Id") != "pool-1" {
			t.Errorf("a request with the headers %v", h)
		}
		fmt.Fprint(w, `{"schema":"\"int\""}`)
	}))
	registry.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 1)}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: ca.Pool()}
	registry.StartTLS()
	t.Cleanup(registry.Close)

	const name = "TIDEWIRE_SCHEMA_REGISTRY"
	setEnv(t, map[string]string{
		"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "k:9092", "TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_KAFKA_FORMATS": "orders=schema",
		name: registry.URL, name + "_USERNAME": "id", name + "_PASSWORD": "s3cret", name + "_TOKEN_URL": issuer.URL, name + "_SCOPE": "read schemas",
		name + "_HEADERS": `"target-sr-cluster=lsrc-1, Confluent-Identity-Pool-Id=pool-1"`, name + "_TLS_CERT": cert, name + "_TLS_KEY": key, "TIDEWIRE_AUTH_TLS_CA": authority,
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	r, err := schema.NewRegistry(*c.Registry)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if s, err := r.Schema(t.Context(), bridge.NumberedSchema(1)); err != nil || s.Text != `"int"` {
			t.Errorf("%+v %v", s, err)
		}
	}
}

// If the token endpoint refuses the credentials, a publish is refused for good. If the endpoint
// cannot answer, the client may send the publish again.
func TestRegistryWithoutAToken(t *testing.T) {
	var status atomic.Int64
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	t.Cleanup(issuer.Close)
	const name = "TIDEWIRE_SCHEMA_REGISTRY"
	setEnv(t, map[string]string{
		"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "k:9092", "TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_KAFKA_FORMATS": "orders=schema",
		name: "http://127.0.0.1:1", name + "_USERNAME": "id", name + "_PASSWORD": "s3cret", name + "_TOKEN_URL": issuer.URL,
	})
	for answer, lasts := range map[int]bool{http.StatusUnauthorized: true, http.StatusServiceUnavailable: false} {
		status.Store(int64(answer))
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		r, err := schema.NewRegistry(*c.Registry)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Encode(t.Context(), "orders", []byte("1")); errors.As(err, new(*bridge.SchemaError)) != lasts {
			t.Errorf("%d: %v", answer, err)
		}
	}
}

func TestWrongRegistryCredentialsAreNamed(t *testing.T) {
	type set = map[string]string
	with := func(s set) set {
		s["TIDEWIRE_KAFKA_FORMATS"], s["TIDEWIRE_SCHEMA_REGISTRY"] = "orders=schema", "https://r"
		return s
	}
	const name = "TIDEWIRE_SCHEMA_REGISTRY"
	allRefused(t, "", "s3cret", []refused{
		{with(set{name + "_TOKEN_URL": "https://a/token"}), []string{name + "_USERNAME", name + "_PASSWORD"}},
		{with(set{name + "_TOKEN_URL": "http://a/token", name + "_USERNAME": "id", name + "_PASSWORD": "s3cret"}), []string{name + "_TOKEN_URL", "want https"}},
		{with(set{name + "_TOKEN_URL": "https://a/token", name + "_TOKEN": "s3cret"}), []string{name + "_TOKEN", "one of them"}},
		{with(set{name + "_SCOPE": "x"}), []string{name + "_SCOPE", name + "_TOKEN_URL"}},
		{with(set{name + "_HEADERS": "s3cret"}), []string{name + "_HEADERS", "name=value"}},
		{with(set{name + "_HEADERS": "authorization=x"}), []string{name + "_HEADERS", "variables of their own"}},
		{with(set{name + "_TLS_KEY": "/none"}), []string{name + "_TLS_CERT", "required"}},
		{set{name + "_HEADERS": "a=s3cret"}, []string{name + "_HEADERS", "without"}},
	})
}
