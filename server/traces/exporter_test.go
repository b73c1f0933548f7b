package traces

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// The exporter uses the CA and the client certificate of its variables. Neither INSECURE nor a redirect ends TLS.
func TestExportOverTLS(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	cert, key := ca.Write(t, dir, 1)
	certtest.WriteFile(t, dir+"/ca.pem", ca.PEM)
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request is not encrypted") }))
	defer plain.Close()
	var path atomic.Value
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path.Store(r.URL.Path)
		w.Header().Set("Connection", "close")
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, plain.URL, http.StatusTemporaryRedirect)
		}
	}))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 2)}, ClientCAs: ca.Pool(), ClientAuth: tls.RequireAndVerifyClientCert}
	server.StartTLS()
	defer server.Close()
	for name, value := range map[string]string{"CERTIFICATE": dir + "/ca.pem", "TRACES_CLIENT_CERTIFICATE": cert, "TRACES_CLIENT_KEY": key, "INSECURE": "true"} {
		t.Setenv("OTEL_EXPORTER_OTLP_"+name, value)
	}
	for _, c := range []struct{ variable, given, want string }{
		{"ENDPOINT", "", "/v1/traces"}, {"ENDPOINT", "/otlp/", "/otlp/v1/traces"}, {"TRACES_ENDPOINT", "", "/"}, {"TRACES_ENDPOINT", "/moved", "/moved"},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_"+c.variable, server.URL+c.given)
		exporter, err := newExporter(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		err = exporter.ExportSpans(t.Context(), tracetest.SpanStubs{{Name: "a"}}.Snapshots())
		if path.Load() != c.want || (err != nil) != (c.want == "/moved") {
			t.Errorf("%+v: the collector got %v: %v", c, path.Load(), err)
		}
		_ = exporter.Shutdown(t.Context())
	}
}
