package proxytest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// proxies has the paths of the programs that Debian's packages install.
type proxies struct{ nginx, haproxy, stream string } // stream: nginx's module for TCP

// findProxies skips the test if a proxy is missing. With TIDEWIRE_TEST_PROXIES=required, it fails
// the test instead.
func findProxies(t *testing.T) (p proxies) {
	t.Helper()
	wanted := os.Getenv("TIDEWIRE_TEST_PROXIES")
	if wanted == "off" {
		t.Skip("NOT RUN: TIDEWIRE_TEST_PROXIES=off")
	}
	lacking := func(what string) {
		t.Helper()
		if wanted == "required" {
			t.Fatalf("TIDEWIRE_TEST_PROXIES=required: %s", what)
		}
		fmt.Fprintf(os.Stderr, "\n*** NOT RUN: the tests behind real proxies: %s\n*** (apt-get install nginx libnginx-mod-stream haproxy; TIDEWIRE_TEST_PROXIES=required makes this a failure)\n\n", what)
		t.Skip("NOT RUN: " + what)
	}
	if testing.Short() && wanted == "" {
		t.Skip("NOT RUN: -short")
	}
	find := func(name string) string {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
		path := "/usr/sbin/" + name // not in every PATH
		if _, err := os.Stat(path); err != nil {
			lacking(err.Error())
		}
		return path
	}
	p.nginx, p.haproxy = find("nginx"), find("haproxy")
	built, err := exec.Command(p.nginx, "-V").CombinedOutput()
	if err != nil {
		lacking(fmt.Sprintf("nginx -V: %v", err))
	}
	if strings.Contains(string(built), "--with-stream=dynamic") {
		_, rest, _ := strings.Cut(string(built), "--modules-path=")
		folder, _, _ := strings.Cut(rest, " ")
		p.stream = filepath.Join(folder, "ngx_stream_module.so")
		if _, err := os.Stat(p.stream); err != nil {
			lacking(err.Error())
		}
	}
	return p
}

const page = "../../../docs/proxies.md"

// configuration returns the block of docs/proxies.md that begins with this text.
func configuration(t *testing.T, begin string) string {
	t.Helper()
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(b), "```"+begin)
	text, _, ended := strings.Cut(rest, "\n```")
	_, text, _ = strings.Cut(text, "\n") // the rest of its first line, a comment
	if !ok || !ended {
		t.Fatalf("docs/proxies.md has no block that begins with %q", begin)
	}
	return text + "\n"
}

// fill replaces the ports and files of an example by those of this machine. pairs has an old and a
// new text in turn. Each old text must be there.
func fill(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(text, pairs[i]) {
			t.Fatalf("the configuration has no %q:\n%s", pairs[i], text)
		}
		text = strings.ReplaceAll(text, pairs[i], pairs[i+1])
	}
	return text
}

// nodesOf replaces the three nodes of a configuration by those of the cluster. If the cluster has
// fewer, some are there more than once. Their admin ports have no TLS, so the checks change as the page says.
func (c *cluster) nodesOf(t *testing.T, text string) string {
	t.Helper()
	var clients, admins []string
	for _, n := range c.nodes {
		clients, admins = append(clients, n.Client), append(admins, n.Admin)
	}
	return withNodes(t, strings.ReplaceAll(text, " check-ssl verify none", ""), clients, admins)
}

// withNodes replaces the addresses of the three nodes of a configuration.
func withNodes(t *testing.T, text string, clients, admins []string) string {
	t.Helper()
	const example, check = "10.0.0.%d:8080", "check port 8081"
	for i := range 3 {
		before, after, ok := strings.Cut(text, fmt.Sprintf(example, i+1))
		if !ok {
			t.Fatalf("the configuration has no node %d:\n%s", i+1, text)
		}
		line, rest, _ := strings.Cut(after, "\n")
		_, port, _ := net.SplitHostPort(admins[i%len(admins)])
		text = before + clients[i%len(clients)] + strings.Replace(line, check, "check port "+port, 1) + "\n" + rest
	}
	return text
}

// startNginx runs nginx, and returns when it listens. config is what nginx.conf has after `events`.
func (p proxies) startNginx(t *testing.T, addr, config string) {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "nginx.conf")
	main := ""
	if strings.Contains(config, "stream {") && p.stream != "" {
		main = "load_module " + p.stream + ";\n"
	}
	main += "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr info;\nevents { worker_connections 768; }\n" + config
	if err := os.WriteFile(file, []byte(main), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"-p", dir, "-e", "stderr", "-c", file}
	checkConfig(t, p.nginx, append(args, "-t")...)
	nodetest.Program(t, "nginx", exec.Command(p.nginx, args...))
	listening(t, addr)
}

// httpOf returns a site with what Debian's nginx.conf has around it. nginx keeps its temporary
// files in the test's folder.
func httpOf(site string) string {
	temp := ""
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		temp += kind + "_temp_path " + kind + ";\n"
	}
	return "http {\naccess_log off;\nsendfile on;\ntcp_nopush on;\ngzip on;\n" + temp + site + "}\n"
}

// startHAProxy runs HAProxy, and returns when it listens.
func (p proxies) startHAProxy(t *testing.T, addr, config string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte("global\n    log stdout format raw local0\n"+config), 0o600); err != nil {
		t.Fatal(err)
	}
	checkConfig(t, p.haproxy, "-c", "-f", file)
	nodetest.Program(t, "haproxy", exec.Command(p.haproxy, "-db", "-f", file))
	listening(t, addr)
}

// checkConfig fails the test if the proxy refuses its configuration.
func checkConfig(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
}

func listening(t *testing.T, addr string) {
	t.Helper()
	eventually(t, "a proxy to listen on "+addr, func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
}

// freeAddr returns a free address for a proxy.
func freeAddr(t *testing.T) string {
	t.Helper()
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", ports[0])
}

// certificate writes a self-signed certificate for 127.0.0.1. cert and key are the files that nginx
// and nodes take, both is the one file that HAProxy takes.
func certificate(t *testing.T) (cert, key, both string, pool *x509.CertPool) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	pool = x509.NewCertPool()
	pool.AppendCertsFromPEM(certPEM)
	dir := t.TempDir()
	cert, key, both = filepath.Join(dir, "live.crt"), filepath.Join(dir, "live.key"), filepath.Join(dir, "live.pem")
	for name, text := range map[string][]byte{cert: certPEM, key: keyPEM, both: append(certPEM, keyPEM...)} {
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return cert, key, both, pool
}
