package config

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// understood returns the settings that the test below sets, as they were read.
func understood(c Config) string {
	return fmt.Sprint(c.NodeID, c.KafkaBrokers, c.KafkaGroupID, c.Topics, c.Security.Mechanism, c.Security.Username, c.Security.Password.Value(),
		c.Start, c.Formats, c.CacheBytes, c.DataDir, c.AllowedOrigins, c.Log.GetLevel())
}

// Variables have the same meaning if their file was saved by an editor on Windows, or was written
// for a shell and is read by another program.
func TestVariablesAsTheyAreSaved(t *testing.T) {
	same := func(s string) string { return s }
	read := func(name, value func(string) string, more map[string]string) string {
		t.Helper()
		all := map[string]string{}
		for n, v := range map[string]string{
			"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "a:9092,b:9092", "TIDEWIRE_KAFKA_GROUP_ID": "win2", "TIDEWIRE_KAFKA_TOPICS": "prices,/^a,b$/",
			"TIDEWIRE_KAFKA_SASL_MECHANISM": "PLAIN", "TIDEWIRE_KAFKA_SASL_USERNAME": "edge", "TIDEWIRE_KAFKA_SASL_PASSWORD": "s3cret",
			"TIDEWIRE_KAFKA_START": "earliest", "TIDEWIRE_KAFKA_FORMATS": "prices=json", "TIDEWIRE_CACHE_BYTES": "512MiB", "TIDEWIRE_DATA_DIR": "/data",
			"TIDEWIRE_LOG_LEVEL": "warn", "TIDEWIRE_ALLOWED_ORIGINS": "https://a.example.com",
		} {
			if strings.HasSuffix(n, "_PASSWORD") && value("x") != "x\r" { // spaces and quotes may be part of it
				all[n] = v
			} else {
				all[n] = value(v)
			}
		}
		for n, v := range more {
			all[n] = v
		}
		if name("x") != "x" { // a byte-order mark is only in the first line
			all[name("TIDEWIRE_KAFKA_GROUP_ID")] = all["TIDEWIRE_KAFKA_GROUP_ID"]
			delete(all, "TIDEWIRE_KAFKA_GROUP_ID")
		}
		setEnv(t, all)
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		return understood(c)
	}
	want := read(same, same, nil)
	for what, value := range map[string]func(string) string{
		"line ends of Windows": func(s string) string { return s + "\r" },
		"quotes":               func(s string) string { return `"` + s + `"` },
		"single quotes":        func(s string) string { return "'" + s + "'\r" },
		"spaces":               func(s string) string { return " " + strings.ReplaceAll(s, ",b:", " , b:") + " " },
	} {
		if got := read(same, value, nil); got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
	if got := read(func(s string) string { return "\ufeff" + s }, same, nil); got != want {
		t.Errorf("a byte-order mark: %s, want %s", got, want)
	}
	for name, values := range map[string][]string{
		"TIDEWIRE_CACHE_BYTES": {"536870912", "512MB", "512Mi", "512m", "512 MiB", "524288k"}, "TIDEWIRE_KAFKA_SASL_MECHANISM": {"plain", "Plain"},
		"TIDEWIRE_KAFKA_BROKERS": {"kafka://a:9092,b:9092/", "PLAINTEXT://a:9092, SASL_PLAINTEXT://b:9092", `"a:9092", "b:9092"`},
		"TIDEWIRE_KAFKA_START":   {"Earliest"}, "TIDEWIRE_LOG_LEVEL": {"WARN"}, "TIDEWIRE_KAFKA_FORMATS": {"prices = JSON"},
	} {
		for _, v := range values {
			if got := read(same, same, map[string]string{name: v}); got != want {
				t.Errorf("%s=%q: %s, want %s", name, v, got, want)
			}
		}
	}
}

// A value that contradicts another setting, or has no clear meaning, is refused with the reason.
func TestUnclearValuesAreRefused(t *testing.T) {
	for _, c := range [][3]string{
		{"TIDEWIRE_KAFKA_BROKERS", "ssl://kafka:9093", "TIDEWIRE_KAFKA_TLS=on"},
		{"TIDEWIRE_KAFKA_BROKERS", "http://kafka:9092", "want host:port"},
		{"TIDEWIRE_CACHE_BYTES", "1.5GB", "number of bytes"},
		{"TIDEWIRE_CACHE_BYTES", "512Mb/s", "number of bytes"},
	} {
		setEnv(t, map[string]string{"TIDEWIRE_NODE_ID": "n1", c[0]: c[1]})
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), c[0]) || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s=%s: %v", c[0], c[1], err)
		}
	}
}

// Spaces and quotes may be part of a secret, so they are kept, and the log warns about them. The
// cluster secret keeps a byte-order mark too, because nodes of older builds keep it and must have
// the same secret.
func TestSecretsAsTheyAreSaved(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("\ufeff"+clusterSecret+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	setEnv(t, map[string]string{"TIDEWIRE_CLUSTER_SECRET_FILE": file, "TIDEWIRE_ADMIN_TOKEN_FILE": file, "TIDEWIRE_AUTH_WEBHOOK_TOKEN": `"s3cret"`})
	e, err := readEnv()
	if err != nil {
		t.Fatal(err)
	}
	var p problems
	e.readSecrets(&p)
	for name, want := range map[string]string{
		"TIDEWIRE_CLUSTER_SECRET": "\ufeff" + clusterSecret, "TIDEWIRE_ADMIN_TOKEN": clusterSecret, "TIDEWIRE_AUTH_WEBHOOK_TOKEN": `"s3cret"`,
	} {
		if got := e.secrets.by[name].Value(); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	var told bytes.Buffer
	log := zerolog.New(&told)
	e.logSuspiciousSecrets(&log)
	if out := told.String(); strings.Count(out, "\n") != 2 || !strings.Contains(out, "quotes") || !strings.Contains(out, "TIDEWIRE_CLUSTER_SECRET_FILE") || strings.Contains(out, "s3cret") {
		t.Errorf("the log has: %s", out)
	}
}

// The secret for tokens is used exactly as it is set, because the program that issues tokens does
// the same (docs/production.md). A secret of Kubernetes that was made with echo ends with a line
// break for both: without it, this node would refuse every token.
func TestTokenSecretIsTheIssuers(t *testing.T) {
	secret := strings.Repeat("k", 31) + "\n"
	setEnv(t, map[string]string{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": secret, "TIDEWIRE_AUTH_JWT_SECRET_2": secret})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if one, two := string(c.Auth.Secret()), string(c.Auth.SecondSecret()); one != secret || two != secret {
		t.Errorf("%q and %q, want %q", one, two, secret)
	}
}
