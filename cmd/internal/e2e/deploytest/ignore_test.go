package deploytest

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
)

// sentToDocker returns a function that reports whether `docker build` gets a file. It uses Docker's
// own matcher.
func sentToDocker(t *testing.T) func(file string) bool {
	t.Helper()
	b, err := os.ReadFile(root + ".dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	patterns, err := ignorefile.ReadAll(strings.NewReader(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	matcher, err := patternmatcher.New(patterns)
	if err != nil {
		t.Fatal(err)
	}
	return func(file string) bool {
		ignored, err := matcher.MatchesOrParentMatches(file)
		if err != nil {
			t.Fatal(err)
		}
		return !ignored
	}
}

// The files that Docker gets are enough to build the programs, with all that they embed.
func TestDockerGetsWhatItBuilds(t *testing.T) {
	sent, dir, size := sentToDocker(t), t.TempDir(), 0
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (file == ".git" || file == "bin") { // other tests write there
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !sent(file) {
			return err
		}
		b, err := os.ReadFile(root + file)
		if err != nil {
			return err
		}
		size += len(b)
		to := filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return err
		}
		return os.WriteFile(to, b, 0o600)
	})
	if t.Logf("Docker gets %d bytes", size); err != nil || size > 10<<20 {
		t.Fatalf("%d bytes, %v", size, err)
	}
	// The same files make the same programs, so listing them saves a build. A build would also
	// succeed if only some files of an embedded directory were there.
	inputs := func(dir string) string {
		cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{.ImportPath}} {{.GoFiles}} {{.SFiles}} {{.EmbedFiles}}",
			"./cmd/tidewire", "./cmd/tidectl", "./cmd/tidewire-demo")
		cmd.Dir, cmd.Stderr = dir, os.Stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("go list in %s: %v", dir, err)
		}
		return string(out)
	}
	got := inputs(dir)
	for line := range strings.Lines(inputs(root)) {
		if !strings.Contains(got, line) {
			t.Errorf(".dockerignore leaves out files of %s", line)
		}
	}
}

// Neither git nor Docker takes a secret that the docs' commands keep in the repository's directory.
func TestSecretsOfTheDocsAreIgnored(t *testing.T) {
	files := map[string]bool{".env": true}
	for _, b := range commandBlocks(t) {
		for _, m := range regexp.MustCompile(`(?m)(?:openssl rand .*> *|(?:SECRET|PASSWORD|TOKEN)_FILE=)([\w.-]+)(?:\s|$)`).FindAllStringSubmatch(b.text, -1) {
			files[m[1]] = true
		}
	}
	if !files["jwt-secret"] || !files["kafka-password"] {
		t.Fatalf("found only %v", files)
	}
	// A repository of its own, because the source may have come as an archive.
	dir := t.TempDir()
	b, err := os.ReadFile(root + ".gitignore")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, ".gitignore"), b, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "git", "init", dir).CombinedOutput(); err != nil {
		t.Fatalf("git init: %v: %s", err, out)
	}
	sent := sentToDocker(t)
	for file := range files {
		if err := exec.CommandContext(t.Context(), "git", "-C", dir, "check-ignore", file).Run(); err != nil {
			t.Errorf(".gitignore lacks %s: %v", file, err)
		}
		if sent(file) {
			t.Errorf("Docker gets %s", file)
		}
	}
}
