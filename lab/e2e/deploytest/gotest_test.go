package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// A test that fails once fails the run. Only `make real` runs a test again, and only one that says
// that it was late and has nothing else to report.
func TestAFailureIsAFailure(t *testing.T) {
	for _, tc := range []struct {
		target, test string
		runs         int
		ok           bool
	}{
		{"test", "TestPasses", 1, true},
		{"test", "TestLosesOnce", 1, false},
		{"test", "TestLateOnce", 1, false},
		{"real", "TestPasses", 1, true},
		{"real", "TestLosesOnce", 1, false},
		{"real", "TestLateOnce", 2, true},
		{"real", "TestAlwaysLate", 2, false},
		{"real", "TestLosesAndIsLate", 1, false},
		{"real", "TestLateAndThenLoses", 2, false},
	} {
		dir := t.TempDir()
		cmd := exec.Command("testdata/gotest.sh", tc.target, "./testdata/tries", "-count=1", "-run", "^"+tc.test+"$")
		cmd.Dir, cmd.Env = root, append(os.Environ(), "LOGS="+dir, "TRIES="+filepath.Join(dir, "tries"))
		out, err := cmd.CombinedOutput()
		runs, _ := os.ReadFile(filepath.Join(dir, "tries"))
		if len(runs) != tc.runs || (err == nil) != tc.ok {
			t.Errorf("make %s, %s: %d runs, %v\n%s", tc.target, tc.test, len(runs), err, out)
		}
		if late, _ := os.ReadFile(filepath.Join(dir, tc.target+".late")); (len(late) > 0) != (tc.runs == 2) {
			t.Errorf("make %s, %s: reported as late: %q", tc.target, tc.test, late)
		}
	}
}
