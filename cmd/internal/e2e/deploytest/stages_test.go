package deploytest

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestGitHubRunsEveryStage(t *testing.T) {
	var stages []string
	for _, m := range regexp.MustCompile(`(?m)^stage (\w+) `).FindAllStringSubmatch(exactText(t, root+".ci/run"), -1) {
		stages = append(stages, m[1])
	}
	for file, want := range map[string]string{
		".ci/run":                  "all=(" + strings.Join(stages, " ") + ")",
		".github/workflows/ci.yml": "stage: [" + strings.Join(stages, ", ") + "]",
	} {
		if !strings.Contains(exactText(t, root+file), want) {
			t.Errorf("%s lacks %q", file, want)
		}
	}
}

// `make real` runs only what the earlier stages have skipped. After a crash, their list is incomplete.
func TestFailedStageDoesNotNarrowTheRealTests(t *testing.T) {
	script, err := filepath.Abs(root + "testdata/skipped.sh")
	if err != nil {
		t.Fatal(err)
	}
	for result, want := range map[string]string{"pass": "-run ^(TestA)$\n", "fail": ""} {
		cmd := exec.CommandContext(t.Context(), script)
		cmd.Dir = dirWith(t, map[string][]byte{
			"bin/tests/test.log":  []byte("DONE 1 tests\n"),
			"bin/tests/test.json": []byte(`{"Action":"skip","Package":"a","Test":"TestA/kafka"}` + "\n"),
			"bin/tests/e2e.log":   []byte("DONE 0 tests\n"),
			"bin/tests/e2e.json":  []byte(`{"Action":"` + result + `","Package":"b"}` + "\n"),
		})
		out, err := cmd.CombinedOutput()
		if err != nil || string(out) != want {
			t.Errorf("after a %s, the flags are %q (%v), want %q", result, out, err, want)
		}
	}
}
