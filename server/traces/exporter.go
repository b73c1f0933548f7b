package traces

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/tidewire/tidewire/internal/httpclient"
)

// exportTimeout is OpenTelemetry's default for OTEL_EXPORTER_OTLP_TIMEOUT.
const exportTimeout = 10 * time.Second

// grpcKeepalive finds a dead connection, with gRPC's shortest interval. It pings only during an export, because
// collectors close a connection that pings while it is idle.
var grpcKeepalive = keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}

// setting returns a variable of the exporter. The one that is only for traces takes precedence.
func setting(name string) string {
	return cmp.Or(strings.TrimSpace(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_"+name)), strings.TrimSpace(os.Getenv("OTEL_EXPORTER_OTLP_"+name)))
}

func newExporter(ctx context.Context) (*otlptrace.Exporter, error) {
	// The library lets OTEL_EXPORTER_OTLP_INSECURE override https://, and would send the API key unencrypted. An
	// endpoint in an option overrides that variable.
	endpoint, err := url.Parse(setting("ENDPOINT"))
	wantsTLS := err == nil && endpoint.Scheme == "https"
	if setting("PROTOCOL") == "grpc" {
		// These options replace the library's own, which is its user agent.
		options := []otlptracegrpc.Option{otlptracegrpc.WithDialOption(
			grpc.WithKeepaliveParams(grpcKeepalive), grpc.WithUserAgent("OTel OTLP Exporter Go/"+otlptrace.Version()),
		)}
		if wantsTLS {
			options = append(options, otlptracegrpc.WithEndpointURL(endpoint.String()))
		}
		return otlptracegrpc.New(ctx, options...)
	}
	options := []otlptracehttp.Option{otlptracehttp.WithHTTPClient(newHTTPClient())}
	if wantsTLS {
		if os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") == "" { // The other variable is a base for all signals.
			endpoint = endpoint.JoinPath("/v1/traces")
		}
		options = append(options, otlptracehttp.WithEndpointURL(endpoint.String()))
	}
	return otlptracehttp.New(ctx, options...)
}

// newHTTPClient reads the variables that the library applies only to its own client, which has no pings. Like the
// library it skips a value that is not valid. The library reads them all too, and logs those.
func newHTTPClient() *http.Client {
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	pem, err := os.ReadFile(setting("CERTIFICATE"))
	if roots := x509.NewCertPool(); err == nil && roots.AppendCertsFromPEM(pem) {
		secure.RootCAs = roots
	}
	if pair, err := tls.LoadX509KeyPair(setting("CLIENT_CERTIFICATE"), setting("CLIENT_KEY")); err == nil {
		secure.Certificates = []tls.Certificate{pair}
	}
	timeout := exportTimeout
	if millis, err := strconv.Atoi(setting("TIMEOUT")); err == nil {
		timeout = time.Duration(millis) * time.Millisecond
	}
	return &http.Client{Transport: httpclient.NewTransport(httpclient.Config{TLS: secure}), Timeout: timeout, CheckRedirect: httpclient.NoDowngrades}
}
