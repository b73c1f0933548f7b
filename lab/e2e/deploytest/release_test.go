package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/lab/e2e/terminal"
	"github.com/tidewire/tidewire/server/version"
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

// Only a tag or a folder without .git gives a release the plain number. The tags of a repository
// that contains the folder are not Tidewire's.
func TestReleaseVersion(t *testing.T) {
	outer := t.TempDir()
	source, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `
		commit() { git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm source; }
		mkdir -p tidewire/deploy/release tidewire/server/version
		cp "$SOURCE/deploy/release/version.sh" tidewire/deploy/release
		cp "$SOURCE/server/version/version.go" tidewire/server/version
		commit; git tag v99.0.0
		cd tidewire; deploy/release/version.sh
		commit; deploy/release/version.sh
		git tag "v$NUMBER"; deploy/release/version.sh
		touch new; deploy/release/version.sh`)
	cmd.Dir, cmd.Env = outer, terminal.Env("SOURCE="+source, "NUMBER="+version.Number, "GIT_CONFIG_GLOBAL="+os.DevNull)
	out, err := cmd.CombinedOutput()
	want := strings.ReplaceAll(`^V\nV-\d{14}-[0-9a-f]{12}\nV\nV\+dirty\n$`, "V", regexp.QuoteMeta("v"+version.Number))
	if err != nil || !regexp.MustCompile(want).Match(out) {
		t.Errorf("%v; without .git, at a commit, at a tag and after a change the versions are:\n%s", err, out)
	}
}
