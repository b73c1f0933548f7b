package installtest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// kubernetes is the API server of a cluster without nodes. It checks and stores objects as a real
// cluster does, but starts no pods.
type kubernetes struct {
	program string
	process *child.Process
	url     string
	config  string // the file for helm
}

const (
	adminToken = "of-a-test"
	namespace  = "live"
)

// eventually waits for a condition.
var eventually = wait.Sparingly(waitTime)

var toServer = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} // it makes its own certificate

// startKubernetes starts each kube-apiserver on the PATH: there may be an old and a new one.
func startKubernetes(t *testing.T) (all []*kubernetes) {
	t.Helper()
	const how = "micromamba create -p DIR -c conda-forge kubernetes-server etcd"
	need(t, "kube-apiserver", how)
	etcd := need(t, "etcd", how)
	dir := t.TempDir()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	accounts, tokens := filepath.Join(dir, "accounts.key"), filepath.Join(dir, "tokens")
	write(t, accounts, string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})))
	write(t, tokens, adminToken+",admin,1,system:masters\n")
	ports, err := freeport.Take(2)
	if err != nil {
		t.Fatal(err)
	}
	store := fmt.Sprintf("http://127.0.0.1:%d", ports[0])
	nodetest.Program(t, "etcd", exec.Command(etcd, "--data-dir", filepath.Join(dir, "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls", store, "--advertise-client-urls", store, "--listen-peer-urls", fmt.Sprintf("http://127.0.0.1:%d", ports[1])))
	for _, place := range filepath.SplitList(os.Getenv("PATH")) {
		program := filepath.Join(place, "kube-apiserver")
		if _, err := os.Stat(program); err != nil {
			continue
		}
		port, err := freeport.Take(1)
		if err != nil {
			t.Fatal(err)
		}
		k := &kubernetes{program: program, url: fmt.Sprintf("https://127.0.0.1:%d", port[0]), config: filepath.Join(dir, fmt.Sprint("config", port[0]))}
		write(t, k.config, fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin, namespace: %s}}],
clusters: [{name: test, cluster: {server: "%s", insecure-skip-tls-verify: true}}], users: [{name: admin, user: {token: %s}}]}`, namespace, k.url, adminToken))
		k.process = nodetest.Program(t, program, exec.Command(program, "--etcd-servers", store, "--etcd-prefix", fmt.Sprint("/", port[0]),
			"--bind-address", "127.0.0.1", "--advertise-address", "127.0.0.1", "--secure-port", fmt.Sprint(port[0]), "--endpoint-reconciler-type", "none", "--cert-dir", filepath.Join(dir, fmt.Sprint("certs", port[0])),
			"--service-cluster-ip-range", "10.0.0.0/24", "--token-auth-file", tokens, "--authorization-mode", "RBAC", "--disable-admission-plugins", "ServiceAccount",
			"--service-account-issuer", "https://kubernetes.default.svc", "--service-account-key-file", accounts, "--service-account-signing-key-file", accounts))
		all = append(all, k)
	}
	for _, k := range all {
		eventually(t, k.program+" to be ready", func() bool {
			if !k.process.Running() {
				t.Fatal(k.program + " ended")
			}
			status, _, _ := k.call("GET", "/readyz", "")
			return status == http.StatusOK
		})
		// With this label, the server warns of pods that a cluster with strict rules would refuse.
		k.put(t, "POST", "/api/v1/namespaces", `{apiVersion: v1, kind: Namespace, metadata: {name: `+namespace+`, labels: {pod-security.kubernetes.io/warn: restricted}}}`)
		k.addRoutes(t)
	}
	return all
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// call sends a request. It returns the status, or 0 if there is no answer. complaint has the error
// or the warnings of the server, and is empty if there are none. answer is the object in the
// answer.
func (k *kubernetes) call(method, path, object string) (status int, complaint string, answer map[string]any) {
	req, err := http.NewRequest(method, k.url+path, strings.NewReader(object))
	if err != nil {
		return 0, err.Error(), nil
	}
	req.Header.Set("Authorization", "Bearer "+adminToken)
	req.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/apply-patch+yaml")
	}
	res, err := toServer.Do(req)
	if err != nil {
		return 0, err.Error(), nil
	}
	defer func() { _ = res.Body.Close() }()
	text, _ := io.ReadAll(res.Body)
	if res.StatusCode >= 300 {
		return res.StatusCode, string(text), nil
	}
	_ = json.Unmarshal(text, &answer) // /readyz answers with a word
	return res.StatusCode, strings.Join(res.Header.Values("Warning"), "\n"), answer
}

func (k *kubernetes) put(t *testing.T, method, path, object string) {
	t.Helper()
	if status, complaint, _ := k.call(method, path, object); status != http.StatusOK && status != http.StatusCreated {
		t.Fatalf("%s: %s %s: %s", k.program, method, path, complaint)
	}
}

// resource is an object of a manifest.
type resource struct {
	kind   string
	kinds  string // the path of the list of all objects of this kind
	name   string
	text   string
	fields map[string]any
}

// resources returns the objects of a manifest, without those of kinds that only the Prometheus
// operator or Google's clusters know.
func resources(t *testing.T, manifest []byte, namespace string) (all []resource) {
	t.Helper()
	for _, text := range bytes.Split(manifest, []byte("\n---\n")) {
		var o struct {
			Version  string `yaml:"apiVersion"`
			Kind     string
			Metadata struct{ Name string }
		}
		var fields map[string]any
		if err := errors.Join(yaml.Unmarshal(text, &o), yaml.Unmarshal(text, &fields)); err != nil {
			t.Fatal(err)
		}
		root := "/apis/" + o.Version
		switch group, _, _ := strings.Cut(o.Version, "/"); group {
		case "", "monitoring.coreos.com", "networking.gke.io":
			continue
		case "v1":
			root = "/api/v1"
		}
		if !strings.HasPrefix(o.Kind, "ValidatingAdmission") {
			root += "/namespaces/" + namespace
		}
		kinds := strings.ToLower(o.Kind) + "s"
		if before, ok := strings.CutSuffix(kinds, "ys"); ok {
			kinds = before + "ies"
		}
		all = append(all, resource{o.Kind, root + "/" + kinds, o.Metadata.Name, string(text), fields})
	}
	return all
}

// complaints returns what the server refuses or warns of in a manifest.
func (k *kubernetes) complaints(t *testing.T, manifest []byte) (all []string) {
	t.Helper()
	for _, r := range resources(t, manifest, namespace) {
		if _, complaint, _ := k.call(http.MethodPost, r.kinds+"?dryRun=All&fieldValidation=Strict", r.text); complaint != "" {
			all = append(all, fmt.Sprintf("%s: %s: %s", k.program, r.kind, complaint))
		}
	}
	return all
}

// addRoutes adds the Gateway API's routes to the server, as in a cluster with a gateway.
func (k *kubernetes) addRoutes(t *testing.T) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", "sigs.k8s.io/gateway-api@v1.4.0").Output()
	var module struct{ Dir string }
	if err := errors.Join(err, json.Unmarshal(out, &module)); err != nil {
		missing(t, fmt.Sprintf("go mod download: %v: %s", err, out))
	}
	text, err := os.ReadFile(filepath.Join(module.Dir, "config/crd/standard/gateway.networking.k8s.io_httproutes.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	k.put(t, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", string(text))
	eventually(t, k.program+" to know routes", func() bool {
		status, _, _ := k.call(http.MethodGet, "/apis/gateway.networking.k8s.io/v1/httproutes", "")
		return status == http.StatusOK
	})
}
