package installtest

import (
	"bytes"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

var update = flag.Bool("update", false, "write deploy/kubernetes.yaml, and what the chart has copies of")

const (
	chart      = root + "deploy/helm/tidewire"
	firstTry   = root + "deploy/helm/first-try.yaml"
	production = root + "deploy/helm/production.yaml"
)

// render returns what `helm install` would create.
func render(t *testing.T, args ...string) ([]byte, error) {
	t.Helper()
	return renderCopy(t, chart, args...)
}

// renderCopy is like render, with a copy of the chart.
func renderCopy(t *testing.T, chart string, args ...string) ([]byte, error) {
	t.Helper()
	helm := need(t, "helm", "https://helm.sh/docs/intro/install")
	for _, dir := range []string{chart + "/..", chart, chart + "/templates"} { // so that go test runs the test again when they change
		if _, err := os.ReadDir(dir); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), helm, append([]string{"template", "tidewire", chart}, args...)...)
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		return nil, errors.New(complaints.String())
	}
	return out, nil
}

func TestChart(t *testing.T) {
	servers := startKubernetes(t)
	t.Run("options", func(t *testing.T) { everyOption(t, servers) })
	t.Run("scaling", func(t *testing.T) { scaling(t, servers[0]) })
	t.Run("groups", func(t *testing.T) { groupsOfReleases(t, servers[0]) })
	t.Run("Argo CD", func(t *testing.T) { byArgoCD(t, servers[0]) })
}

// With every option, Kubernetes accepts what the chart renders, without a warning.
func everyOption(t *testing.T, servers []*kubernetes) {
	for name, c := range map[string]struct {
		args []string
		want string // a regular expression
	}{
		"first try":          {[]string{"-f", firstTry, "--set", "image=x"}, `replicas: 1\n`},
		"production":         {[]string{"-f", production}, `kind: HTTPRoute\n`},
		"edges":              {[]string{"-f", production, "--set", "edges.secret=tidewire-edges,edges.max=30"}, `maxReplicas: 30\n`},
		"large number":       {[]string{"-f", production, "--set-json", "env.TIDEWIRE_MAX_FRAME_BYTES=2097152"}, `value: "2097152"`},
		"pull secrets":       {[]string{"-f", production, "--set", "imagePullSecrets[0].name=pull"}, `imagePullSecrets:\s+- name: pull`},
		"schema files":       {[]string{"-f", production, "--set", "schemas.configMap=schemas-1"}, `name: schemas-1`},
		"five nodes":         {[]string{"-f", production, "--set", "replicas=5"}, `,tidewire-4=tidewire-4:7070"\n`},
		"storage class":      {[]string{"-f", production, "--set", "storage.class=fast"}, `storageClassName: fast`},
		"load balancer":      {[]string{"-f", production, "--set", "service.type=LoadBalancer,service.port=443,service.annotations.a=b"}, `port: 443`},
		"route by name":      {[]string{"-f", production, "--set", "route.gateway=live"}, `parentRefs:\s+- name: live\s+hostnames:`},
		"other timeouts":     {[]string{"-f", production, "--set", "route.timeouts.request=1h"}, `timeouts:\s+request: 1h`},
		"no timeouts":        {[]string{"-f", production, "--set", "route.timeouts=null"}, `port: 8080\s+---`},
		"no network policy":  {[]string{"-f", production, "--set", "networkPolicy.enabled=false"}, ``},
		"monitoring labels":  {[]string{"-f", production, "--set", "monitoring.labels.release=prometheus"}, `release: prometheus`},
		"admin port and TLS": {[]string{"-f", production}, `path: /readyz, port: admin, scheme: HTTPS`},
		"more for the pods":  {[]string{"-f", production, "--set", "pod.serviceAccountName=kafka,pod.nodeSelector.disk=ssd"}, `serviceAccountName: kafka`},
	} {
		out, err := render(t, c.args...)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if !regexp.MustCompile(c.want).Match(out) {
			t.Errorf("%s: no %s in\n%s", name, c.want, out)
		}
		for _, k := range servers {
			for _, complaint := range k.complaints(t, out) {
				t.Errorf("%s: %s", name, complaint)
			}
		}
	}
}

// When the number of nodes changes, the chart prints what else to do, and in which order.
func scaling(t *testing.T, k *kubernetes) {
	helm := need(t, "helm", "https://helm.sh/docs/intro/install")
	scale := func(nodes int) string {
		cmd := exec.CommandContext(t.Context(), helm, "upgrade", "--install", "tidewire", chart, "-f", firstTry, "--set", fmt.Sprintf("image=x,replicas=%d,storage.size=%dGi", nodes, nodes))
		cmd.Env = append(os.Environ(), "KUBECONFIG="+k.config)
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	says := func(nodes int, want string) {
		t.Helper()
		if said := scale(nodes); !regexp.MustCompile(want).MatchString(said) {
			t.Errorf("%d nodes: no %s in\n%s", nodes, want, said)
		}
	}
	says(1, `STATUS: deployed`)
	says(3, `delete pod -n live tidewire-0\n.* members add tidewire-1=tidewire-1:7070\n.* members add tidewire-2=tidewire-2:7070\n`)
	says(4, `wait for them:\n\n.* members add tidewire-3=tidewire-3:7070\n`)
	k.put(t, "POST", "/api/v1/namespaces/live/pods", `{apiVersion: v1, kind: Pod, metadata: {name: tidewire-3}, spec: {containers: [{name: x, image: x}]}}`)
	ready := func(status string) {
		k.put(t, "PUT", "/api/v1/namespaces/live/pods/tidewire-3/status",
			`{apiVersion: v1, kind: Pod, metadata: {name: tidewire-3}, status: {conditions: [{type: Ready, status: "`+status+`"}]}}`)
	}
	ready("True")
	says(3, `tidewire-3 is a member\..* tidectl members remove tidewire-3`)
	ready("False")
	says(3, ` members remove tidewire-3\n.* delete pvc -n live data-tidewire-3\n`)
}

// A value that is missing or misspelled is an error that says what to do.
func TestChartRefuses(t *testing.T) {
	for _, c := range []struct{ set, want string }{
		{"image=", "set image to the one that you built and pushed"},
		{"secret=", "set secret to the name of a Secret"},
		{"env.TIDEWIRE_KAFKA_BROKERS=", "set env.TIDEWIRE_KAFKA_BROKERS"},
		{"env.TIDEWIRE_KAFKA_TOPICS=", "set env.TIDEWIRE_KAFKA_TOPICS"},
		{"replica=3", "replica"},
		{"storage.size=big", "storage"},
	} {
		if _, err := render(t, "-f", production, "--set", c.set); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", c.set, err, c.want)
		}
	}
}

type container struct {
	Env       []struct{ Name, Value string }
	Readiness probe `yaml:"readinessProbe"`
	Liveness  probe `yaml:"livenessProbe"`
}

type probe struct {
	Get struct{ Path, Scheme string } `yaml:"httpGet"`
}

// containerOf returns the container of the pods that a chart's output has for a kind: StatefulSet
// for the voters, Deployment for the edge nodes.
func containerOf(t *testing.T, out []byte, kind string) container {
	t.Helper()
	for d := yaml.NewDecoder(bytes.NewReader(out)); ; {
		var o struct {
			Kind string
			Spec struct {
				Template struct {
					Spec struct{ Containers []container }
				}
			}
		}
		if err := d.Decode(&o); err != nil {
			t.Fatalf("no %s: %v", kind, err)
		}
		if o.Kind == kind {
			return o.Spec.Template.Spec.Containers[0]
		}
	}
}

// configure reads the container's settings as a node in this pod would. The secrets are made up.
// changed has pairs: a text of the chart, and what stands for it on this machine.
func (c container) configure(t *testing.T, pod string, changed ...string) config.Config {
	t.Helper()
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "") // t.Setenv restores it at the end of the test
			_ = os.Unsetenv(name)
		}
	}
	dir := t.TempDir()
	cert, key := certtest.NewCA(t).Issue(t, 1)
	adminTLS := map[string][]byte{"admin.crt": cert, "admin.key": key}
	places := strings.NewReplacer(changed...)
	for _, v := range c.Env {
		value := places.Replace(strings.ReplaceAll(v.Value, "$(TIDEWIRE_NODE_ID)", pod))
		if v.Name == "TIDEWIRE_NODE_ID" {
			value = pod
		}
		if file, ok := strings.CutPrefix(value, "/secrets/"); ok {
			value = filepath.Join(dir, file)
			content, isPEM := adminTLS[file]
			if !isPEM {
				content = []byte(v.Name + "-0123456789abcdef0123456789abcdef")
			}
			certtest.WriteFile(t, value, content)
		}
		t.Setenv(v.Name, value)
	}
	if self := pod + "=" + os.Getenv("TIDEWIRE_CLUSTER_ADVERTISE"); os.Getenv("TIDEWIRE_ROLE") != "edge" && !slices.Contains(strings.Split(os.Getenv("TIDEWIRE_CLUSTER_PEERS"), ","), self) {
		t.Errorf("%s is not on the list of nodes: %s", self, os.Getenv("TIDEWIRE_CLUSTER_PEERS"))
	}
	if unknown := config.Unknown(); len(unknown) > 0 {
		t.Errorf("unknown variables: %v", unknown)
	}
	t.Setenv("TIDEWIRE_DATA_DIR", filepath.Join(dir, "data"))
	t.Setenv("TIDEWIRE_LOG_LEVEL", "error")
	cfg, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// The settings for production pass `tidewire check --strict`.
func TestChartProduction(t *testing.T) {
	out, err := render(t, "-f", production, "--set", "edges.secret=tidewire-edges")
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"StatefulSet", "Deployment"} {
		containerOf(t, out, kind).configure(t, map[string]string{"StatefulSet": "tidewire-0", "Deployment": "tidewire-edge-7d4b9-x2x9k"}[kind])
		var report strings.Builder
		faults, err := config.Check(&report)
		if faults || err != nil {
			t.Errorf("%s: %v\n%s", kind, err, &report)
		}
	}
}

// The chart renders without a login. Its notes then say whether the nodes will start, and who can read their topics.
func TestChartNotesOnTheLogin(t *testing.T) {
	helm := need(t, "helm", "https://helm.sh/docs/intro/install")
	const refused = "the nodes will not start"
	for set, want := range map[string]string{
		"replicas=1":                                                refused,
		"env.TIDEWIRE_LISTEN=0.0.0.0:8080":                          refused,
		"env.TIDEWIRE_LISTEN=127.0.0.1:8080":                        "only a port-forward reaches them",
		"env.TIDEWIRE_LOCAL_CONTAINER=true":                         "WARNING: everybody who reaches the nodes",
		"env.TIDEWIRE_AUTH=None":                                    "WARNING: everybody who reaches the nodes",
		"env.TIDEWIRE_AUTH_WEBHOOK=https://auth.example.com/decide": "",
		"env.TIDEWIRE_AUTH=jwt,env.TIDEWIRE_AUTH_JWT_SECRET_FILE=/secrets/jwt-secret": "",
	} {
		cmd := exec.CommandContext(t.Context(), helm, "install", "tidewire", chart, "--dry-run=client", "-f", firstTry, "--set", "image=x,"+set)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+filepath.Join(t.TempDir(), "none"))
		out, err := cmd.CombinedOutput()
		_, notes, _ := strings.Cut(string(out), "\nNOTES:")
		if err != nil || notes == "" || !strings.Contains(notes, want) || want == "" && strings.Contains(notes, "WARNING") {
			t.Errorf("with %s, want %q in the notes: %v\n%s", set, want, err, out)
		}
	}
}

// Three voters and an edge node with the chart's settings find each other and pass their probes, with TLS on the
// admin port as in production. Only names and addresses are replaced by ports of this machine.
func TestChartCluster(t *testing.T) {
	out, err := render(t, "-f", firstTry, "--set", "image=x,replicas=3,edges.secret=tidewire-edges,env.TIDEWIRE_AUTH=none",
		"--set", "env.TIDEWIRE_ADMIN_TLS_CERT=/secrets/admin.crt,env.TIDEWIRE_ADMIN_TLS_KEY=/secrets/admin.key")
	if err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "prices", "chat"))
	ports, err := freeport.Take(4)
	if err != nil {
		t.Fatal(err)
	}
	changed := []string{"kafka:9092", strings.Join(kafka.Brokers(), ","), ":8080", "127.0.0.1:0", ":8081", "127.0.0.1:0"}
	for i, port := range ports {
		changed = append(changed, fmt.Sprintf("tidewire-%d:7070", i), fmt.Sprintf("127.0.0.1:%d", port))
	}
	var nodes []*nodetest.Served
	for i, port := range ports {
		pod, kind := fmt.Sprintf("tidewire-%d", i), "StatefulSet"
		if i == 3 {
			pod, kind = "tidewire-edge-7d4b9-x2x9k", "Deployment"
		}
		nodes = append(nodes, nodetest.Run(t, containerOf(t, out, kind).configure(t, pod, append(changed, ":7070", fmt.Sprintf("127.0.0.1:%d", port))...)))
	}
	c := containerOf(t, out, "StatefulSet")
	// The kubelet does not verify certificates.
	kubelet := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for _, n := range nodes {
		for _, p := range []probe{c.Readiness, c.Liveness} {
			if p.Get.Path == "" {
				t.Fatal("the pods have no probe")
			}
			wait.Until(t, waitTime, func() bool {
				res, err := kubelet.Get(strings.ToLower(p.Get.Scheme) + "://" + n.AdminAddr() + p.Get.Path)
				if err != nil {
					return false
				}
				_ = res.Body.Close()
				return res.StatusCode == http.StatusOK
			}, func() string { return fmt.Sprint(p.Get.Path, " of a pod that lacks ", n.Status().NotReady) })
		}
	}
}

// deploy/kubernetes.yaml is the chart's output, for people who do not use Helm.
func TestPlainManifest(t *testing.T) {
	out, err := render(t, "-f", firstTry, "--set", "replicas=3,image=registry.example.com/tidewire:v1.2.3")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`(?m)^(# Source: .*| +app.kubernetes.io/managed-by: .*| +helm.sh/chart: .*|)\n`).ReplaceAllString(string(out), "")
	want := `# Three nodes of Tidewire. Put in your image, brokers and topics, and a value for TIDEWIRE_AUTH, then:
#
#   kubectl create secret generic tidewire \
#     --from-literal=cluster-secret="$(openssl rand -base64 32)" --from-literal=admin-token="$(openssl rand -hex 24)"
#   kubectl apply -f kubernetes.yaml
#
# The nodes do not start while TIDEWIRE_AUTH is empty. jwt requires tokens, and needs a key (docs/authentication.md).
# With none, everybody who reaches the nodes may read and write the topics.
#
# These settings are for a trial: the admin port has no TLS. If you set TIDEWIRE_ADMIN_TLS_CERT, give both
# probes the scheme HTTPS. For production, this writes a manifest that has all of it:
#
#   helm template tidewire helm/tidewire -f helm/production.yaml
#
# Made from the chart in helm/tidewire, which can do more: go test ./lab/e2e/installtest -update
` + text
	checkGenerated(t, "deploy/kubernetes.yaml", want)
}

// The chart has its own copies of the alarms and the dashboard. Links would not do, because some
// tools that copy a chart leave them out.
func TestChartFiles(t *testing.T) {
	for file, of := range map[string]string{"alerts.yml": "deploy/prometheus/alerts.yml", "dashboard.json": "deploy/grafana/tidewire.json"} {
		text, err := os.ReadFile(root + of)
		if err != nil {
			t.Fatal(err)
		}
		checkGenerated(t, "deploy/helm/tidewire/files/"+file, string(text))
	}
}

// checkGenerated checks that a generated file of the repository is up to date. With -update, it
// writes the file.
func checkGenerated(t *testing.T, file, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(root+file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(root + file); err != nil || string(got) != want {
		t.Errorf("%s is not up to date (%v): go test ./lab/e2e/installtest -update", file, err)
	}
}

func TestChartMountsSchemasOnVotersAndEdges(t *testing.T) {
	out, err := render(t, "-f", production, "--set", "edges.secret=edges,schemas.configMap=schemas-1")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(string(out)), " ")
	for _, want := range []string{
		`name: TIDEWIRE_SCHEMA_FILES value: "/schemas"`, "{name: schemas, mountPath: /schemas, readOnly: true}", "- configMap: name: schemas-1 name: schemas",
	} {
		if n := strings.Count(text, want); n != 2 {
			t.Errorf("%d kinds of pods have %s, want 2", n, want)
		}
	}
}
