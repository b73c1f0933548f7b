package deploytest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestGitHubRunsEveryStage(t *testing.T) {
	var stages []string
	for _, s := range plannedStages(t, "all") {
		stages = append(stages, s.name)
	}
	want := `'["short"]' || '["` + strings.Join(stages, `", "`) + `"]'`
	if !strings.Contains(exactText(t, root+".github/workflows/ci.yml"), want) {
		t.Errorf("ci.yml lacks %s", want)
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
