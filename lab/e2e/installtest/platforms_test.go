package installtest

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/wait"
)

// The chart works with Flux. When Flux takes a chart out of a Git repository, it leaves out links,
// and with the strategy Revision it adds the commit to the version. Before, the alarms were links,
// so they were missing without an error, and the version was not valid as a label in Kubernetes.
func TestChartByFlux(t *testing.T) {
	const commit = "0123456789ab"
	packaged := t.TempDir() + "/tidewire"
	err := filepath.WalkDir(chart, func(path string, d fs.DirEntry, err error) error {
		within, _ := filepath.Rel(chart, path)
		to := filepath.Join(packaged, within)
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return os.Mkdir(to, 0o755)
		case !d.Type().IsRegular():
			return nil
		}
		text, err := os.ReadFile(path)
		if d.Name() == "Chart.yaml" {
			text = regexp.MustCompile(`(?m)^version: .*`).ReplaceAll(text, []byte("$0+"+commit))
		}
		if err != nil {
			return err
		}
		return os.WriteFile(to, text, 0o644)
	})
	if err != nil {
		t.Fatal(err)
	}
	want, err := render(t, "-f", production)
	if err != nil {
		t.Fatal(err)
	}
	got, err := renderCopy(t, packaged, "-f", production)
	if err != nil {
		t.Fatal(err)
	}
	if text := strings.ReplaceAll(string(got), "_"+commit, ""); text != string(want) {
		t.Errorf("Flux installs something else:\n%s", text)
	}

	if err := os.WriteFile(packaged+"/files/alerts.yml", []byte("../../../prometheus/alerts.yml"), 0o644); err != nil {
		t.Fatal(err) // Git on Windows makes such a file of a link
	}
	if _, err := renderCopy(t, packaged, "-f", production); err == nil || !strings.Contains(err.Error(), "lacks the alarms") {
		t.Errorf("without its alarms the chart says %v", err)
	}
}

// The chart works on Google's clusters. Their gateway refuses a route with timeouts. Without
// policies it checks pods by requesting /, which they answer with 404, and it ends every stream
// after 30 s.
func TestChartOnGKE(t *testing.T) {
	values, err := os.ReadFile(production)
	if err != nil {
		t.Fatal(err)
	}
	withoutTLS := filepath.Join(t.TempDir(), "values.yaml")
	err = os.WriteFile(withoutTLS, regexp.MustCompile(`.*TIDEWIRE_ADMIN_TLS_.*\n`).ReplaceAll(values, nil), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for file, scheme := range map[string]string{withoutTLS: "http", production: "https"} {
		out, err := render(t, "-f", file, "--set", "route.gke=true")
		if err != nil {
			t.Fatal(err)
		}
		for want, times := range map[string]int{
			`timeouts:`:         0,
			`kind: HTTPRoute\n`: 1,
			`\n      type: ` + strings.ToUpper(scheme): 1,
			`\n      ` + scheme + `HealthCheck: \{"port":8081,"portSpecification":"USE_FIXED_PORT","requestPath":"/readyz"\}`: 1,
			`timeoutSec: 86400`:   1,
			`cidr: 35.191.0.0/16`: 2, // for clients, and for health checks
		} {
			if n := len(regexp.MustCompile(want).FindAll(out, -1)); n != times {
				t.Errorf("%s is there %d times, not %d, in\n%s", want, n, times, out)
			}
		}
	}
}

// The chart works with Argo CD, which renders it without access to the cluster: it only knows which
// kinds the cluster has. It applies the output, and then compares it with what the cluster stores.
func byArgoCD(t *testing.T, k *kubernetes) {
	const where = "argocd"
	k.put(t, "POST", "/api/v1/namespaces", `{apiVersion: v1, kind: Namespace, metadata: {name: `+where+`}}`)
	manifest := func(args ...string) []resource {
		out, err := render(t, append([]string{"-f", production, "--namespace", where}, args...)...)
		if err != nil {
			t.Fatal(err)
		}
		return resources(t, out, where)
	}
	sync := func(r resource, options string) (complaint string, live map[string]any) {
		_, complaint, live = k.call("PATCH", fmt.Sprintf("%s/%s?fieldManager=argocd-controller&force=true%s", r.kinds, r.name, options), r.text)
		return complaint, live
	}
	for _, r := range manifest() { // as versions before 0.2.0 of the chart installed them; they can be upgraded
		if complaint, _ := sync(r, ""); complaint != "" {
			t.Fatalf("%s: %s", r.kind, complaint)
		}
	}
	const known = "--api-versions=apps/v1/StatefulSet"
	var voters resource
	for _, r := range manifest(known, "--set", "edges.secret=tidewire-edges,guardReplicas=true") {
		complaint, live := sync(r, "")
		if complaint != "" {
			t.Fatalf("%s: %s", r.kind, complaint)
		}
		text, _ := json.Marshal(r.fields)
		var want any
		_ = json.Unmarshal(text, &want)
		for _, m := range live["metadata"].(map[string]any)["managedFields"].([]any) {
			for _, field := range outOfSync(m.(map[string]any)["fieldsV1"], want, live) {
				t.Errorf("%s %s is out of sync for ever: %s", r.kind, r.name, field)
			}
		}
		if r.kind == "StatefulSet" {
			voters = r
		}
	}

	// Three nodes are members, so Kubernetes refuses to stop two of them. Before, Argo CD stopped
	// them, and the third had no majority.
	members := func(n int) {
		k.put(t, "PATCH", voters.kinds+"/"+voters.name+"/status?fieldManager=test&force=true",
			fmt.Sprintf(`{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %s}, status: {replicas: 3, readyReplicas: %d}}`, voters.name, n))
	}
	fewer := manifest(known, "--set", "replicas=1,guardReplicas=true")
	voters = fewer[slices.IndexFunc(fewer, func(r resource) bool { return r.kind == "StatefulSet" })]
	members(3)
	said := ""
	wait.Until(t, waitTime, func() bool { // the policy is in force a little later
		said, _ = sync(voters, "&dryRun=All")
		return strings.Contains(said, "kubectl exec -n argocd tidewire-0 -- tidectl members remove tidewire-2")
	}, func() string { return "one node instead of three: " + said })
	members(1)
	if complaint, _ := sync(voters, ""); complaint != "" {
		t.Errorf("only one node is a member, but the change is refused: %s", complaint)
	}
}

// argoKnows has the defaults of Kubernetes that the chart does not set. Argo CD knows them, so they
// are no difference.
var argoKnows = map[string]any{
	"fieldRef.apiVersion": "v1", "ports.protocol": "TCP", "spec.volumeMode": "Filesystem", "volumeClaimTemplates.status": map[string]any{"phase": "Pending"},
	"matchConstraints.matchPolicy": "Equivalent", "matchConstraints.namespaceSelector": map[string]any{}, "matchConstraints.objectSelector": map[string]any{},
	"matchResources.matchPolicy": "Equivalent", "matchResources.objectSelector": map[string]any{},
}

// outOfSync returns the fields that differ from what was applied. managed has the fields that have
// a manager, in the server's notation: there, a list without fields below it is one value.
func outOfSync(managed, want, live any) (fields []string) {
	for key, below := range managed.(map[string]any) {
		kind, name, _ := strings.Cut(key, ":")
		var w, l any
		switch kind {
		case "f":
			w, l = want.(map[string]any)[name], live.(map[string]any)[name]
			if len(below.(map[string]any)) == 0 {
				if !inSync(name, w, l) {
					fields = append(fields, fmt.Sprintf(".%s is %v, and was applied as %v", name, l, w))
				}
				continue
			}
		case "k": // an element of a list, by some of its fields
			var keys map[string]any
			_ = json.Unmarshal([]byte(name), &keys)
			element := func(list any) any {
				for _, e := range list.([]any) {
					if is(e.(map[string]any), keys) {
						return e
					}
				}
				return nil
			}
			w, l = element(want), element(live)
		default:
			continue
		}
		for _, field := range outOfSync(below, w, l) {
			fields = append(fields, "."+name+field)
		}
	}
	return fields
}

// inSync reports whether a live value is the applied one, except for the defaults of argoKnows.
// field is the name of the value's field.
func inSync(field string, want, live any) bool {
	switch l := live.(type) {
	case map[string]any:
		w, ok := want.(map[string]any)
		for name := range w {
			_, has := l[name]
			ok = ok && has
		}
		for name, v := range l {
			if applied, has := w[name]; has {
				ok = ok && inSync(name, applied, v)
			} else {
				ok = ok && reflect.DeepEqual(v, argoKnows[field+"."+name])
			}
		}
		return ok
	case []any:
		w, ok := want.([]any)
		return ok && slices.EqualFunc(w, l, func(w, l any) bool { return inSync(field, w, l) })
	}
	return reflect.DeepEqual(want, live)
}

// is reports whether an element has these values in these fields. A field that the element lacks
// has its default, which counts as equal.
func is(element, keys map[string]any) bool {
	for name, key := range keys {
		if v, ok := element[name]; ok && !reflect.DeepEqual(v, key) {
			return false
		}
	}
	return true
}
