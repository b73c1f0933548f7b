package config

import (
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// The variables for stores and Kerberos reach the settings, and their passwords are not printed.
func TestStoresAndKerberosFromTheEnvironment(t *testing.T) {
	dir, ca := t.TempDir(), certtest.NewCA(t)
	file := func(name string) func([]byte, error) string {
		return func(content []byte, err error) string {
			if err != nil {
				t.Fatal(err)
			}
			certtest.WriteFile(t, filepath.Join(dir, name), content)
			return filepath.Join(dir, name)
		}
	}
	pair, keys := ca.Pair(t, 2), keytab.New()
	if err := keys.AddEntry("tw", "A.TEST", "x", time.Now(), 1, etypeID.AES256_CTS_HMAC_SHA1_96); err != nil {
		t.Fatal(err)
	}
	set := map[string]string{
		"TIDEWIRE_KAFKA_TLS":                    "on",
		"TIDEWIRE_KAFKA_TLS_CA":                 file("trust")(pkcs12.Modern.EncodeTrustStore([]*x509.Certificate{ca.Cert}, "planted1")),
		"TIDEWIRE_KAFKA_TLS_CA_PASSWORD":        "planted1",
		"TIDEWIRE_KAFKA_TLS_CERT":               file("key")(pkcs12.Modern.Encode(pair.PrivateKey, pair.Leaf, nil, "planted2")),
		"TIDEWIRE_KAFKA_TLS_CERT_PASSWORD_FILE": file("password")([]byte("planted2\n"), nil),
		"TIDEWIRE_KAFKA_TLS_KEY_PASSWORD":       "planted3",
		"TIDEWIRE_KAFKA_TLS_NAMES":              "a.test, *",
		"TIDEWIRE_KAFKA_CLIENT_ID":              "team-a.tidewire,ws_dfat=true",
		"TIDEWIRE_KAFKA_SASL_MECHANISM":         "GSSAPI",
		"TIDEWIRE_KAFKA_SASL_USERNAME":          "tw",
		"TIDEWIRE_KAFKA_KERBEROS_KEYTAB":        file("keytab")(keys.Marshal()),
		"TIDEWIRE_KAFKA_KERBEROS_CONFIG":        file("conf")([]byte("[realms]\nA.TEST = {\nkdc = 127.0.0.1:1\n}\n"), nil),
		"TIDEWIRE_KAFKA_KERBEROS_SERVICE":       "broker",
	}
	setEnv(t, set)
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if c.KafkaClientID != "team-a.tidewire,ws_dfat=true" || !slices.Equal(c.KafkaTLSNames, []string{"a.test", "*"}) ||
		c.Security.Kerberos.Service != "broker" || c.Security.KeyPassword.Value() != "planted3" {
		t.Errorf("%+v", c)
	}
	var out strings.Builder
	if err := Print(&out); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TIDEWIRE_KAFKA_TLS_CA_PASSWORD", "planted4")
	_, err = FromEnv()
	fmt.Fprintf(&out, "%+v %v", c, err)
	if !strings.Contains(fmt.Sprint(err), "set TIDEWIRE_KAFKA_TLS_CA_PASSWORD") || strings.Contains(out.String(), "planted") {
		t.Error(out.String())
	}
}
