package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestUnchangedTestRunsOnce(t *testing.T) {
	dir := t.TempDir()
	tries := filepath.Join(dir, "tries")
	for range 2 {
		cmd := exec.CommandContext(t.Context(), "testdata/gotest.sh", "test", "./testdata/tries", "-run", "^TestUsesATemporaryFolder$")
		cmd.Dir, cmd.Env = root, append(os.Environ(), "LOGS="+dir, "TRIES="+tries)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	runs := len(exactText(t, tries))
	if runs != 1 {
		t.Errorf("the test ran %d times", runs)
	}
}

func TestPhoneBuildIsSkippedOnlyIfUnchanged(t *testing.T) {
	const script = `. "$(dirname "$0")/../lib.sh"
		toolchain=none megabytes=0
		install() { :; }
		java() { echo "${JAVA-}"; }; node() { :; }; swiftc() { :; }
		build() { echo BUILDS; [ -z "${BROKEN-}" ]; echo program >"$out/driver"; }
		main "$@"`
	dir := dirWith(t, map[string][]byte{
		".gitignore":                  []byte("bin\n"),
		"testdata/phones/lib.sh":      []byte(exactText(t, root+"testdata/phones/lib.sh")),
		"testdata/phones/some/run.sh": []byte(script),
	})
	for _, step := range []struct {
		before        string
		builds, fails bool
	}{
		{"git init -q", true, false},
		{"touch server.go README.md", false, false},
		{"echo a >Client.kt", true, false},
		{"git add Client.kt", false, false},
		{"echo b >Client.kt; export BROKEN=1", true, true},
		{": after a failure", true, false},
		{"rm Client.kt", true, false},
		{"rm bin/phones/some/driver", true, false},
		{"export JAVA=new", true, false},
		{"export JAVA=new TIDEWIRE_TEST_DART_SEEDS=7", true, false},
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", step.before+"; bash testdata/phones/some/run.sh build-if-changed")
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "XDG_CACHE_HOME=" + dir + "/bin"}
		out, err := cmd.CombinedOutput()
		if strings.Contains(string(out), "BUILDS") != step.builds || (err != nil) != step.fails {
			t.Fatalf("%+v: %v\n%s", step, err, out)
		}
	}
}

// Go's test cache does not see what another program reads, so it would repeat an outdated result.
func TestCachedTestsStartNoPrograms(t *testing.T) {
	exempt := map[string]string{
		"internal/child":             "it starts only sleep, true and its own test binary",
		"internal/testutil/powercut": "it starts its own test binary",
		"kafkaio/kafkatest":          "make test turns real brokers off",
		"wsedge":                     "it starts its own test binary",
	}
	e2e := regexp.MustCompile(`(?m)^E2E = ((?:.*\\\n)*.*)`).FindStringSubmatch(exactText(t, root+"Makefile"))
	if e2e == nil {
		t.Fatal("the Makefile has no E2E")
	}
	for name := range testedPackages(t, strings.Fields(strings.ReplaceAll(e2e[1], `\`, ""))...) {
		exempt[name] = "make e2e does not use the cache"
	}
	for name, imports := range testedPackages(t, "./...") {
		if strings.Contains(imports, "os/exec") && exempt[name] == "" {
			t.Errorf("%s starts programs, so it belongs into E2E in the Makefile", name)
		}
	}
}

// testedPackages returns the packages that have tests, with what they and their tests import.
func testedPackages(t *testing.T, patterns ...string) map[string]string {
	t.Helper()
	const format = `{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}{{end}}`
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-f", format}, patterns...)...)
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list found no packages: %v", err)
	}
	packages := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, imports, _ := strings.Cut(strings.TrimPrefix(line, "github.com/tidewire/tidewire/"), " ")
		packages[name] = imports
	}
	return packages
}
