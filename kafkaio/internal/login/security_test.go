package login

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/wait"
)

func TestSecurityErrors(t *testing.T) {
	dir := t.TempDir()
	empty := filepath.Join(dir, "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for want, s := range map[string]Security{
		"but TLS is off":                       {CA: empty},
		"certificate is given without its key": {TLS: true, Cert: empty},
		"key is given without its certificate": {TLS: true, Key: empty},
		"contains no PEM certificate":          {TLS: true, CA: empty},
		"no such file":                         {TLS: true, CA: filepath.Join(dir, "none")},
		"the client certificate ":              {TLS: true, Cert: empty, Key: empty},
		"given without a SASL mechanism":       {Username: "u"},
		"needs a user name":                    {Mechanism: "PLAIN", Password: secret.Of("p")},
		"needs a password":                     {Mechanism: "SCRAM-SHA-256", Username: "u"},
		"needs a keytab":                       {Mechanism: "GSSAPI"},
		`"NTLM" is none of`:                    {Mechanism: "NTLM", Username: "u", Password: secret.Of("p")},
		"SASLprep":                             {Mechanism: "SCRAM-SHA-512", Username: "u", Password: secret.Of("hidden\u0007")},
	} {
		_, _, err := s.Build()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%+v: %v, want %q", s, err, want)
		}
	}
}

func TestSecurityBuild(t *testing.T) {
	tc, mech, err := Security{}.Build()
	if tc != nil || mech != nil || err != nil {
		t.Errorf("%v %v", mech, err)
	}
	tc, mech, err = Security{TLS: true, Mechanism: "PLAIN", Username: "u", Password: secret.Of("p")}.Build()
	if err != nil || tc().MinVersion < tls.VersionTLS12 || tc().InsecureSkipVerify || mech.Name() != "PLAIN" {
		t.Errorf("%v %v", mech, err)
	}
}

// New CA and client certificates take effect without a restart. While a file is invalid, the old
// ones stay in use.
func TestSecurityFilesAreFollowed(t *testing.T) {
	before, after, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	s := Security{TLS: true, CA: filepath.Join(dir, "ca.pem")}
	certtest.WriteFile(t, s.CA, before.PEM)
	s.Cert, s.Key = before.Write(t, dir, 1)
	tc, _, err := s.Build()
	if err != nil {
		t.Fatal(err)
	}
	is := func(ca *certtest.CA, serial int64) bool {
		now := tc()
		return now.RootCAs.Equal(ca.Pool()) && now.Certificates[0].Leaf.SerialNumber.Int64() == serial
	}
	if !is(before, 1) {
		t.Fatal("not what is in the files")
	}
	certtest.WriteFile(t, s.CA, []byte("half a certif"))
	after.Write(t, dir, 2)
	for end := time.Now().Add(2500 * time.Millisecond); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if !is(before, 1) {
			t.Fatal("invalid files have changed the configuration")
		}
	}
	certtest.WriteFile(t, s.CA, after.PEM)
	wait.Within(time.Minute)(t, "the new files to be in force", func() bool { return is(after, 2) })
}
