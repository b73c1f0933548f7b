package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A node in FIPS 140-3 mode says so, and works: SCRAM with Kafka, TLS, tokens, WebSockets. In the
// mode "only", Go ends the node when it first uses an algorithm that is not approved. `make fips`
// runs this test with the certified module. Otherwise the module is that of the Go version in use.
func TestFIPS(t *testing.T) {
	for _, mode := range []string{"on", "only"} {
		t.Run(mode, func(t *testing.T) { worksInFIPS(t, "fips140="+mode) })
	}
}

func worksInFIPS(t *testing.T, mode string) {
	v, err := command(t, map[string]string{"GODEBUG": mode}, "version").Output()
	if err != nil || !strings.Contains(string(v), "FIPS 140-3 mode: Go Cryptographic Module") {
		t.Fatalf("version: %s, %v", v, err)
	}

	k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "node", "a password of the node"), kfake.SeedTopics(1, "x"))
	dir := t.TempDir()
	ca := certtest.NewCA(t)
	cert, key := ca.Write(t, dir, 1)
	signer, _ := certtest.NewKey(t)
	public, err := x509.MarshalPKIXPublicKey(signer.Public())
	if err != nil {
		t.Fatal(err)
	}
	keys := filepath.Join(dir, "keys.pem")
	certtest.WriteFile(t, keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}))
	token := tokentest.Sign("ES256", signer, nil, tokentest.Claims{
		"sub": "u", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": []string{"/x"}, "pub": []string{"/x"}},
	})

	ports, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	cmd := command(t, map[string]string{
		"GODEBUG": mode, "TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_DATA_DIR": filepath.Join(dir, "data"), "TIDEWIRE_GROUPS": "1",
		"TIDEWIRE_LISTEN": addr(0), "TIDEWIRE_ADMIN_LISTEN": addr(1), "TIDEWIRE_CLUSTER_LISTEN": addr(2), "TIDEWIRE_TLS_CERT": cert, "TIDEWIRE_TLS_KEY": key,
		"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_KEY_FILE": keys, "TIDEWIRE_KAFKA_BROKERS": strings.Join(k.Brokers(), ","),
		"TIDEWIRE_KAFKA_TOPICS": "x", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "x", "TIDEWIRE_KAFKA_SASL_MECHANISM": "SCRAM-SHA-256",
		"TIDEWIRE_KAFKA_SASL_USERNAME": "node", "TIDEWIRE_KAFKA_SASL_PASSWORD": "a password of the node",
	})
	var stderr printed.Text
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil || t.Failed() || !strings.Contains(stderr.String(), `"fips140":"Go Cryptographic Module`) {
			t.Errorf("ended with %v:\n%s", err, stderr.String())
		}
	}()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dial := func(curve tls.CurveID) (*websocket.Conn, error) {
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool(), CurvePreferences: []tls.CurveID{curve}}}}
		ws, _, err := websocket.Dial(ctx, "wss://"+addr(0)+"/ws", &websocket.DialOptions{HTTPClient: client, HTTPHeader: http.Header{"Authorization": {"Bearer " + token}}})
		return ws, err
	}
	ws, err := dial(tls.CurveP256)
	for ; err != nil; ws, err = dial(tls.CurveP256) {
		if ctx.Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Millisecond)
	}
	defer func() { _ = ws.CloseNow() }()
	// The node accepts clients before it is ready, so an op may have to be repeated.
	for _, step := range []struct{ op, want string }{
		{`{"op":"sub","subject":"/x"}`, `"op":"subbed"`}, {`{"op":"pub","subject":"/x","data":"served"}`, `"data":"served"`},
	} {
		for got, send := "", true; !strings.Contains(got, step.want); send = strings.Contains(got, `"code":"unavailable"`) {
			if send {
				time.Sleep(20 * time.Millisecond)
				if err := ws.Write(ctx, websocket.MessageText, []byte(step.op)); err != nil {
					t.Fatal(err)
				}
			}
			_, b, err := ws.Read(ctx)
			if err != nil {
				t.Fatalf("after %s: %v", got, err)
			}
			got = string(b)
		}
	}
	if _, err := dial(tls.X25519); err == nil {
		t.Error("a curve that is not approved was agreed on")
	}
}
