package login

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// TestCompanyKafka in package node logs in with MIT's KDC and a real Kafka.

func keytabOf(t testing.TB, keyType int32, users ...string) []byte {
	t.Helper()
	keys := keytab.New()
	for _, user := range users {
		must(t, keys.AddEntry(user, "A.TEST", "password", time.Unix(1, 0), 1, keyType))
	}
	b, err := keys.Marshal()
	must(t, err)
	return b
}

func krb5Conf(kdcs ...string) []byte {
	return []byte("[realms]\nA.TEST = {\nkdc = " + strings.Join(kdcs, "\nkdc = ") + "\n}\n")
}

const aes256 = etypeID.AES256_CTS_HMAC_SHA1_96

func TestParsePrincipal(t *testing.T) {
	one, two, conf := keytabOf(t, aes256, "tw/host"), keytabOf(t, aes256, "tw/host", "other"), krb5Conf("127.0.0.1:1")
	for name, c := range map[string]struct {
		user         string
		keytab, conf []byte
		want         string
	}{
		"the only one":        {"", one, conf, ""},
		"without its realm":   {"tw/host", two, conf, ""},
		"with its realm":      {"tw/host@A.TEST", two, conf, ""},
		"unknown defaults":    {"", one, append([]byte("includedir /x\n[libdefaults]\ndns_canonicalize_hostname = fallback\n"), conf...), ""},
		"several":             {"", two, conf, `["other@A.TEST" "tw/host@A.TEST"]`},
		"another realm":       {"tw/host@B.TEST", one, conf, "TIDEWIRE_KAFKA_SASL_USERNAME"},
		"only RC4":            {"", keytabOf(t, etypeID.RC4_HMAC, "tw"), conf, "no AES key"},
		"truncated":           {"", one[:len(one)-1], conf, "is not a keytab, or is damaged: check it with klist -k"},
		"no KDC":              {"", one, []byte("[realms]\nA.TEST = {\n}\n"), "names no KDC"},
		"an open realm":       {"", one, conf[:len(conf)-2], "closing brace"},
		"malformed krb5.conf": {"", one, []byte("[realms]\nA.TEST = { }\n"), "want a krb5.conf"},
	} {
		p, err := parsePrincipal(c.user, c.keytab, c.conf)
		if c.want == "" && (err != nil || p.String() != "tw/host@A.TEST") || c.want != "" && !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: error %v, want %q", name, err, c.want)
		}
	}
}

// A keytab keeps old keys, and its timestamps do not say which is the current one.
func TestKeytabWithSeveralVersions(t *testing.T) {
	for name, seconds := range map[string][3]int64{"merged by ktutil": {5, 5, 5}, "an old key was added last": {5, 5, 9}} {
		keys := keytab.New()
		for i, version := range []uint8{2, 3, 1} {
			must(t, keys.AddEntry("tw", "A.TEST", fmt.Sprint("password", version), time.Unix(seconds[i], 0), version, aes256))
		}
		file, err := keys.Marshal()
		must(t, err)
		p, err := parsePrincipal("", file, krb5Conf("127.0.0.1:1"))
		must(t, err)
		for asked, want := range map[int]int{0: 3, 2: 2} { // 0 asks for the current version.
			_, got, err := p.credentials.Keytab().GetEncryptionKey(p.credentials.CName(), "A.TEST", asked, aes256)
			if got != want {
				t.Errorf("%s: version %d, want %d; error %v", name, got, want, err)
			}
		}
	}
}

// The krb5.conf of a company has much more than a node needs.
func TestKerberosConfigOfACompany(t *testing.T) {
	const file = `[realms]
 A.TEST = { # the first
  kdc = one.test
  auth_to_local = RULE:[1:$1@$0](^.{3}@A.TEST$)s/@.*//
  auth_to_local_names = {
   kdc = nobody
  }
  kdc = [::1]
 }*
includedir /etc/krb5.conf.d/
[domain_realm]
 .B.test = B.TEST
include /etc/more.conf
[capaths]
 A.TEST = {
  kdc = .
 }
[realms]
 B.TEST =
 {
  kdc = two.test:750 ; the second
 }
`
	for _, end := range []string{"\n", "\r\n"} {
		cfg, err := parseKerberosConfig([]byte(strings.ReplaceAll(file, "\n", end)))
		must(t, err)
		got := fmt.Sprint(cfg.ofHost("broker.b.test"), " ", cfg.kdcs)
		const want = "B.TEST map[A.TEST:[one.test:88 [::1]:88] B.TEST:[two.test:750]]"
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// DNS is asked only if the file says so, and only for a realm without a kdc line.
func TestKDCsInDNS(t *testing.T) {
	const on = "[libdefaults]\ndns_lookup_kdc = true\n"
	for file, want := range map[string]string{on: "[kdc.A.TEST.:750]", on + string(krb5Conf("named")): "[named:88]", "": "[]"} {
		r, err := parseKerberosConfig([]byte(file))
		must(t, err)
		r.lookupSRV = func(_ context.Context, service, proto, name string) (string, []*net.SRV, error) {
			if service != "kerberos" || proto != "udp" {
				return "", nil, io.EOF
			}
			return "", []*net.SRV{{Target: "kdc." + name, Port: 750}}, nil
		}
		got, err := r.findKDCs(t.Context(), "A.TEST")
		if fmt.Sprint(got) != want || (err == nil) != (len(got) > 0) {
			t.Errorf("%q: %v, want %s; error %v", file, got, want, err)
		}
	}
}

// An included file that is missing, faulty or includes itself does not prevent the start.
func TestFaultyIncludes(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"krb5.conf": fmt.Sprintf("includedir %s\ninclude %[1]s/missing\n%s", dir, krb5Conf("main")),
		"faulty":    "[realms]\nwhat", "more.conf": string(krb5Conf("more")), "more.conf~": string(krb5Conf("backup")),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	files, err := readKerberosConfig(filepath.Join(dir, "krb5.conf"), map[string]bool{})
	must(t, err)
	r, err := parseKerberosConfig(files...)
	if err != nil || fmt.Sprint(r.kdcs["A.TEST"]) != "[more:88 main:88]" {
		t.Errorf("%v, error %v", r.kdcs, err)
	}
}

// A new key keeps the tickets, which are needed if the KDC refuses it. A new principal does not.
func TestTicketsBelongToAPrincipal(t *testing.T) {
	m := &kerberosMechanism{tickets: map[string]*tokenCache[ticket]{}}
	defer m.close()
	ticketsOf := func(user string) *tokenCache[ticket] {
		p, err := parsePrincipal("", keytabOf(t, aes256, user), krb5Conf("127.0.0.1:1"))
		must(t, err)
		m.principal = func() *principal { return p }
		cache, err := m.ticketsFor("broker")
		must(t, err)
		return cache
	}
	first, same, other := ticketsOf("a"), ticketsOf("a"), ticketsOf("b")
	if first != same || first == other {
		t.Errorf("kept for the same principal: %v, for another: %v", first == same, first == other)
	}
}

// fakeKDC sends answer to each connection, and keeps it open until the client closes it.
func fakeKDC(t *testing.T, answer []byte) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Write(answer)
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	})
	t.Cleanup(func() { _ = ln.Close(); wg.Wait() })
	return ln.Addr().String()
}

func refusingKDC(t *testing.T, code int32) string {
	refusal := messages.NewKRBError(types.NewPrincipalName(1, "krbtgt/A.TEST"), "A.TEST", code, "")
	b, err := refusal.Marshal()
	must(t, err)
	return fakeKDC(t, append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
}

func TestOnlyAnUnknownBrokerIsSoughtInAnotherRealm(t *testing.T) {
	p, err := parsePrincipal("", keytabOf(t, aes256, "tw"), []byte("[libdefaults]\ndns_lookup_kdc = true\n[domain_realm]\nbroker = B.TEST\n"))
	must(t, err)
	var granting messages.KDCRepFields
	granting.Ticket.SName = types.NewPrincipalName(1, "krbtgt/A.TEST")
	granting.DecryptedEncPart.Key = types.EncryptionKey{KeyType: aes256, KeyValue: make([]byte, 32)}
	// One request is for the way to B.TEST. Our own realm gets two: with and without referrals.
	for code, want := range map[int32]int{errorcode.KDC_ERR_S_PRINCIPAL_UNKNOWN: 3, errorcode.KDC_ERR_SVC_UNAVAILABLE: 1, errorcode.KRB_ERR_GENERIC: 1} {
		kdc, requests := netip.MustParseAddrPort(refusingKDC(t, code)), 0
		p.realms.lookupSRV = func(context.Context, string, string, string) (string, []*net.SRV, error) {
			requests++
			return "", []*net.SRV{{Target: kdc.Addr().String(), Port: kdc.Port()}}, nil
		}
		_, err = p.ticketInAnyRealm(t.Context(), granting, "kafka", "broker")
		if err == nil || requests != want {
			t.Errorf("code %d: %d requests, want %d; error %v", code, requests, want, err)
		}
	}
}

// A KDC that hangs, or is none, does not hide the next one, and the error says what to do.
func TestKDCs(t *testing.T) {
	refusing := refusingKDC(t, errorcode.KRB_AP_ERR_SKEW)
	silent, web := fakeKDC(t, nil), fakeKDC(t, []byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
	for _, c := range []struct {
		kdcs  []string
		limit time.Duration
		want  string
	}{
		{[]string{silent, web, refusing}, time.Minute, "set this machine's clock"},
		{[]string{web}, time.Minute, "is not a KDC"},
		{[]string{silent}, 50 * time.Millisecond, "no KDC answers"},
	} {
		p, err := parsePrincipal("", keytabOf(t, aes256, "tw"), krb5Conf(c.kdcs...))
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), c.limit)
		_, err = p.serviceTicket(ctx, new(backoff), "kafka", "broker")
		cancel()
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("error %v, want %q", err, c.want)
		}
	}
}

func FuzzPrincipal(f *testing.F) {
	f.Add(keytabOf(f, aes256, "tw/host"), krb5Conf("127.0.0.1:1"))
	f.Fuzz(func(t *testing.T, keys, conf []byte) {
		p, err := parsePrincipal("", keys, conf)
		if err == nil && len(p.realms.kdcs) == 0 && !bytes.Contains(bytes.ToLower(conf), []byte("dns_")) {
			t.Error("a configuration that has no KDC and does not ask for DNS")
		}
	})
}

// Only an offer that is signed with the session's key is accepted.
func FuzzGSSAPIOffer(f *testing.F) {
	key := types.EncryptionKey{KeyType: aes256, KeyValue: bytes.Repeat([]byte{1}, 32)}
	offer := func(key types.EncryptionKey, layers byte) []byte {
		token := gssapi.WrapToken{Flags: 1, EC: 12, Payload: []byte{layers, 1, 0, 0}}
		must(f, token.SetCheckSum(key, keyusage.GSSAPI_ACCEPTOR_SEAL))
		b, err := token.Marshal()
		must(f, err)
		f.Add(b)
		return b
	}
	good := offer(key, noSecurityLayer)
	offer(key, 4)
	f.Add([]byte{})
	f.Add(append([]byte{5, 4, 3, 0xff}, make([]byte, 14)...)) // These two claim to be encrypted.
	f.Add(append([]byte{5, 4, 3, 0xff}, make([]byte, 60)...))
	offer(types.EncryptionKey{KeyType: aes256, KeyValue: make([]byte, 32)}, noSecurityLayer)
	f.Fuzz(func(t *testing.T, challenge []byte) {
		done, _, err := (&gssapiSession{key: key, prompted: true}).Next(t.Context(), challenge)
		// Bytes 6 and 7, the rotation count, are not signed.
		isGood := len(challenge) == len(good) && bytes.Equal(challenge[:6], good[:6]) && bytes.Equal(challenge[8:], good[8:])
		isGood = isGood && binary.BigEndian.Uint16(challenge[6:])%16 == 0
		if done || (err == nil) != isGood {
			t.Errorf("done: %v, error %v", done, err)
		}
	})
}
