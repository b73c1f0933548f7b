package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A release refuses a Go that is older than the toolchain of go.mod.
func TestReleaseNeedsPatchedGo(t *testing.T) {
	toolchain := regexp.MustCompile(`(?m)^toolchain (go\d+\.\d+)(\.\d+)$`).FindStringSubmatch(exactText(t, root+"go.mod"))
	if toolchain == nil {
		t.Fatal("go.mod names no toolchain, so older versions of Go download one without patches")
	}
	minor, patched := toolchain[1], toolchain[1]+toolchain[2]
	for version, wantRefused := range map[string]bool{
		minor + ".0": true, "go1.9.99": true, patched: false, patched + "-X:nodwarf5": false, minor + ".100": false, "go1.100.0": false,
	} {
		// The script looks for GNU tar next. This one is not, so nothing is built.
		dir := t.TempDir()
		for name, prints := range map[string]string{"go": version, "gtar": "another tar"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho "+prints+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		cmd := exec.CommandContext(t.Context(), "bash", root+"deploy/release/build.sh")
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		want := "this needs GNU tar"
		if wantRefused {
			want = "a release needs " + patched + " or newer"
		}
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("with %s: %v: %s, want %q", version, err, out, want)
		}
	}
}
