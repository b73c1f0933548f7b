package node

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A loginForm prepares one way to log in. It returns the broker, and the settings of both clients.
type loginForm interface {
	prepare(t *testing.T, co *company, java *javaClient) (broker string, ours kafkaio.Security, theirs []string)
}

// Kafka's Java client and ours log in with the same files.
func (co *company) likeJava(t *testing.T) {
	java := co.startJava(t)
	co.writeStoreEntries(t, java.dir)
	for _, realm := range []string{brokerRealm, staffRealm, branchRealm} {
		co.kdc.admin(t, realm, "addprinc", "+requires_preauth", "-pw", "right", "app")
	}
	const (
		app, staff, branch = "app@" + brokerRealm, "app@" + staffRealm, "app@" + branchRealm
		mapped             = "[domain_realm]\nkafka.test = " + brokerRealm + "\n"
		noMAC              = "macAlgorithm=NONE"
		plainCertificates  = "certProtectionAlgorithm=NONE"
		java8              = "macAlgorithm=HmacPBESHA1 certProtectionAlgorithm=PBEWithSHA1AndRC2_40 keyProtectionAlgorithm=PBEWithSHA1AndDESede"
	)
	direct, versioned := realmsAt(co.kdc.addr), realmsAt(co.kdc.namingVersion(t, 2))
	unavailable, noReferrals := unavailableKDC(t), realmsAt(co.kdc.withoutReferrals(t))
	included := tempFile(t, []byte(direct))
	for name, form := range map[string]loginForm{
		"a lower key version":        kerberosForm{conf: versioned},
		"key version 0":              kerberosForm{conf: versioned, keys: []keytabKey{{app, "right", 0}}},
		"higher key versions":        kerberosForm{conf: versioned, keys: []keytabKey{{app, "right", 9}, {app, "old", 8}}},
		"one key version twice":      kerberosForm{conf: direct, keys: []keytabKey{{app, "old", 1}, {app, "right", 1}}},
		"a keytab in upper case":     kerberosForm{conf: direct, keys: []keytabKey{{strings.ToUpper(app), "right", 1}}},
		"a user in two realms":       kerberosForm{conf: direct, user: "app", keys: []keytabKey{{staff, "old", 1}, {app, "right", 1}}},
		"an unavailable KDC":         kerberosForm{conf: realmsAt(unavailable + "\nkdc = " + co.kdc.addr)},
		"two KDCs in a line":         kerberosForm{conf: realmsAt(unavailable + " " + co.kdc.addr)},
		"a KDC without TCP":          kerberosForm{conf: "[libdefaults]\nudp_preference_limit = 9000\n" + realmsAt(co.kdc.overUDP(t))},
		"include":                    kerberosForm{conf: "include " + included + "\n"},
		"includedir":                 kerberosForm{conf: "includedir " + filepath.Dir(included) + "\n"},
		"a free layout":              kerberosForm{conf: fmt.Sprintf("[ Realms ]\nstray = 1\n%s =\n{ kdc = '%s'\n}\n", brokerRealm, co.kdc.addr)},
		"a domain without a dot":     kerberosForm{conf: noReferrals + mapped, user: staff, defaultRealm: staffRealm},
		"a domain twice":             kerberosForm{conf: noReferrals + mapped + "kafka.test = " + staffRealm + "\n", user: staff, defaultRealm: staffRealm},
		"a referral":                 kerberosForm{conf: direct, user: staff, defaultRealm: staffRealm},
		"brokers in a default realm": kerberosForm{conf: noReferrals, user: staff},
		"three realms":               kerberosForm{conf: direct + mapped + fmt.Sprintf("[capaths]\n%s = {\n%s = %s\n}\n", branchRealm, brokerRealm, staffRealm), user: branch},
		"GSSAPI of Redpanda":         kerberosForm{conf: direct, broker: co.likeRedpanda(t, 0)},
		"a rotated GSSAPI token":     kerberosForm{conf: direct, broker: co.likeRedpanda(t, 28)},

		"no MAC":                    storeForm{options: noMAC},
		"no MAC and no encryption":  storeForm{options: noMAC + " " + plainCertificates},
		"a MAC with SHA-224":        storeForm{options: "macAlgorithm=HmacPBESHA224"},
		"a MAC with SHA-384":        storeForm{options: "macAlgorithm=HmacPBESHA384"},
		"no trust store password":   storeForm{options: plainCertificates, omitPassword: true},
		"a negative serial number":  storeForm{trusted: "negative ca", options: java8},
		"a certificate Go refuses":  storeForm{trusted: "odd ca"},
		"a secret key":              storeForm{trusted: "secret ca", keys: "secret client"},
		"a key entry in a JKS":      storeForm{trustType: "JKS", trusted: "broker", keyType: "JKS", keys: "broker"},
		"key entries in a PKCS12":   storeForm{trusted: "stranger broker"},
		"a JCEKS":                   storeForm{trustType: "JCEKS"},
		"a password beyond Latin-1": storeForm{trustType: "JKS", trustPassword: "пароль"},
		"two keys in a JKS":         storeForm{keyType: "JKS", keys: "stranger client"},
		"two keys in a PKCS12":      storeForm{keys: "stranger client"},
		"a password for the key":    storeForm{keyPassword: "another"},
	} {
		t.Run(name, func(t *testing.T) {
			broker, ours, theirs := form.prepare(t, co, java)
			wantLogin(t, "Java's client", func() error { return java.do(append(theirs, "bootstrap.servers="+broker)...) })
			wantLogin(t, "our client", func() error { return dialOnce(t, loginClient(t, broker, ours), broker) })
		})
	}
}

// wantLogin allows a few attempts, because on a busy machine one may outlast the KDC's short tickets.
func wantLogin(t *testing.T, who string, attempt func() error) {
	t.Helper()
	for range 5 {
		err := attempt()
		if err == nil {
			return
		}
		t.Log(err)
	}
	t.Errorf("%s does not log in", who)
}

// The KDC locks the account at the third wrong key. Connections to several brokers and restarts stay below
// that, and the right keytab ends the pause.
func (co *company) lockout(t *testing.T) {
	const user = "locking@" + brokerRealm
	co.kdc.admin(t, brokerRealm, "addpol", "-maxfailure", "3", "strict")
	co.kdc.admin(t, brokerRealm, "addprinc", "+requires_preauth", "-policy", "strict", "-pw", "right", user)
	s := co.withKeytab(tempFile(t, keytabWith(t, keytabKey{user, "old", 1})))
	s.RefusalFile = filepath.Join(t.TempDir(), "refusals")
	var client *kafkaio.Client
	for range 4 {
		if client != nil {
			failOn(t, client.Close())
		}
		client = loginClient(t, co.listens["DOMAIN"], s)
		var wg sync.WaitGroup
		for _, listener := range []string{"DOMAIN", "KERBEROS"} {
			wg.Go(func() {
				err := dialOnce(t, client, co.listens[listener])
				if !strings.Contains(fmt.Sprint(err), "PREAUTH_FAILED") {
					t.Errorf("error %v", err)
				}
			})
		}
		wg.Wait()
	}
	certtest.WriteFile(t, s.Kerberos.Keytab, keytabWith(t, keytabKey{user, "right", 1}))
	eventually(t, "a login with the new keytab", func() bool { return dialOnce(t, client, co.listens["DOMAIN"]) == nil })
}

func loginClient(t *testing.T, broker string, s kafkaio.Security) *kafkaio.Client {
	t.Helper()
	tlsConfig, mechanism, err := s.Build()
	failOn(t, err)
	client, err := kafkaio.NewClient(kafkaio.Config{
		Brokers: []string{broker}, TLS: tlsConfig, SASL: mechanism, DialTimeout: waitTime,
		DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, strings.Replace(addr, brokerHost, "127.0.0.1", 1))
		},
		Admit: func(context.Context, string) error { return nil }, // With it, a dial makes a request that needs the login.
	})
	failOn(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func dialOnce(t *testing.T, client *kafkaio.Client, broker string) error {
	conn, err := client.Dial(t.Context(), broker)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

func failOn(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tempFile writes a file into a directory of its own.
func tempFile(t *testing.T, content []byte) string {
	file := filepath.Join(t.TempDir(), "file")
	certtest.WriteFile(t, file, content)
	return file
}

// A kerberosForm is a keytab and a krb5.conf. Only conf is required.
type kerberosForm struct {
	conf, user, defaultRealm, broker string
	keys                             []keytabKey
}

type keytabKey struct {
	principal, password string
	version             uint8
}

func (f kerberosForm) prepare(t *testing.T, co *company, _ *javaClient) (string, kafkaio.Security, []string) {
	s := kafkaio.Security{Mechanism: kafkaio.MechanismGSSAPI, Username: cmp.Or(f.user, "app@"+brokerRealm)}
	if f.keys == nil {
		f.keys = []keytabKey{{s.Username, "right", 1}}
	}
	s.Kerberos.Keytab = tempFile(t, keytabWith(t, f.keys...))
	s.Kerberos.Config = tempFile(t, fmt.Appendf(nil, `%s[libdefaults]
default_realm = %s
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
udp_preference_limit = 1
`, f.conf, cmp.Or(f.defaultRealm, brokerRealm)))
	return cmp.Or(f.broker, co.listens["DOMAIN"]), s, []string{
		"-Djava.security.krb5.conf=" + s.Kerberos.Config, "security.protocol=SASL_PLAINTEXT", "sasl.kerberos.service.name=kafka",
		fmt.Sprintf("sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required refreshKrb5Config=true "+
			"useKeyTab=true keyTab=%q principal=%q;", s.Kerberos.Keytab, s.Username),
	}
}

func realmsAt(kdc string) string {
	text := "[realms]\n"
	for _, realm := range []string{brokerRealm, staffRealm, branchRealm} {
		text += realm + " = {\nkdc = " + kdc + "\n}\n"
	}
	return text
}

func keytabWith(t *testing.T, keys ...keytabKey) []byte {
	all := keytab.New()
	for i, key := range keys {
		user, realm, _ := strings.Cut(key.principal, "@")
		// The name is part of the key's salt, and the KDC has it in lower case.
		failOn(t, all.AddEntry(strings.ToLower(user), realm, key.password, time.Unix(1, 0), key.version, etypeID.AES256_CTS_HMAC_SHA1_96))
		all.Entries[i].Principal.Components = []string{user}
	}
	file, err := all.Marshal()
	failOn(t, err)
	return file
}

// A storeForm is a trust store and a key store, which Java writes. No field is required.
type storeForm struct {
	trusted, keys              string // These are names from writeStoreEntries.
	trustType, keyType         string
	trustPassword, keyPassword string
	omitPassword               bool   // The clients do not get the password of the trust store.
	options                    string // These are Java's properties below keystore.pkcs12.
}

func (f storeForm) prepare(t *testing.T, co *company, java *javaClient) (string, kafkaio.Security, []string) {
	const password = "changeit"
	trustPassword, keyPassword := cmp.Or(f.trustPassword, password), cmp.Or(f.keyPassword, password)
	theirs := []string{"security.protocol=SSL", "ssl.keystore.password=" + password, "ssl.key.password=" + keyPassword}
	write := func(role, kind, entries, password string) string {
		file := filepath.Join(t.TempDir(), role)
		task := []string{"store=" + file, "type=" + kind, "entries=" + entries, "password=" + password, "keyPassword=" + keyPassword}
		for option := range strings.FieldsSeq(f.options + " macIterationCount=10 certPbeIterationCount=10 keyPbeIterationCount=10") {
			task = append(task, "-Dkeystore.pkcs12."+option)
		}
		failOn(t, java.do(task...))
		theirs = append(theirs, "ssl."+role+".location="+file, "ssl."+role+".type="+kind)
		return file
	}
	s := kafkaio.Security{
		TLS: true, CertPassword: secret.Of(password), KeyPassword: secret.Of(keyPassword),
		CA:   write("truststore", cmp.Or(f.trustType, "PKCS12"), cmp.Or(f.trusted, "ca"), trustPassword),
		Cert: write("keystore", cmp.Or(f.keyType, "PKCS12"), cmp.Or(f.keys, "client"), password),
	}
	if !f.omitPassword {
		s.CAPassword, theirs = secret.Of(trustPassword), append(theirs, "ssl.truststore.password="+trustPassword)
	}
	return co.listens["CN"], s, theirs
}

// writeStoreEntries writes the certificates and keys of which Java makes stores.
func (co *company) writeStoreEntries(t *testing.T, dir string) {
	client, clientKey := co.ca.Issue(t, 3)
	broker, err := os.ReadFile(filepath.Join(filepath.Dir(co.caFile), "localhost.pem"))
	failOn(t, err)
	brokerKey, broker := pem.Decode(broker)
	// The broker does not trust the stranger, whose certificate expires last.
	key, strangerKey := certtest.NewKey(t)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(0x7abcde), Subject: pkix.Name{CommonName: "stranger"}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(9, 0, 0),
	}
	stranger, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	failOn(t, err)
	der := func(text []byte) []byte {
		block, _ := pem.Decode(text)
		return block.Bytes
	}
	for name, content := range map[string][]byte{
		"ca": co.ca.PEM, "client": client, "client.key": der(clientKey), "broker": broker, "broker.key": brokerKey.Bytes,
		"stranger": stranger, "stranger.key": der(strangerKey),
		// Go does not create these two. Nobody checks the signature of a root, so its bytes can be changed.
		"negative": bytes.Replace(stranger, []byte{0x7a, 0xbc, 0xde}, []byte{0x8a, 0xbc, 0xde}, 1),
		"odd":      bytes.ReplaceAll(stranger, []byte("stranger"), []byte("str_nger")), // A PrintableString has no underscore.
	} {
		certtest.WriteFile(t, filepath.Join(dir, name), content)
	}
}

// A javaClient is one JVM that runs testdata/Logins.java in dir.
type javaClient struct {
	dir string
	in  io.Writer
	out *bufio.Scanner
}

func (co *company) startJava(t *testing.T) *javaClient {
	release, err := kafkatest.FindRelease("../..", co.version)
	failOn(t, err)
	source, err := os.ReadFile("testdata/Logins.java") // Reading it here lets Go's test cache notice a change.
	failOn(t, err)
	args := release.Java("Logins.java")
	cmd := exec.Command(args[0], append([]string{co.hostsFlag, "-Djava.security.krb5.conf=" + co.kdc.conf}, args[1:]...)...)
	var log printed.Text
	cmd.Dir, cmd.Stderr = t.TempDir(), &log
	certtest.WriteFile(t, filepath.Join(cmd.Dir, "Logins.java"), source)
	in, err := cmd.StdinPipe()
	failOn(t, err)
	out, err := cmd.StdoutPipe()
	failOn(t, err)
	failOn(t, child.Begin(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			text := log.String()
			t.Logf("Java's log ends with:\n%s", text[max(0, len(text)-4000):])
		}
	})
	return &javaClient{cmd.Dir, in, bufio.NewScanner(out)}
}

func (j *javaClient) do(properties ...string) error {
	_, err := fmt.Fprintln(j.in, strings.Join(properties, "\t"))
	if err == nil && (!j.out.Scan() || j.out.Text() != "ok") {
		err = fmt.Errorf("the JVM answers %q", j.out.Text())
	}
	return err
}
