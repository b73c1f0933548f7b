package deploytest

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/patternmatcher/ignorefile"
	"github.com/tonistiigi/fsutil"
)

// sentToDocker returns the files that `docker build` gets of dir with our .dockerignore, by path.
// It walks and opens them as BuildKit does. Asking the matcher file by file gives other answers,
// because in a walk a pattern for a directory does not always reach the files in it.
//
// Other tests may write to bin and node_modules meanwhile. The walk never opens an excluded file,
// and it passes over a directory that has vanished.
func sentToDocker(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	b, err := os.ReadFile(root + ".dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	patterns, err := ignorefile.ReadAll(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	all, err := fsutil.NewFS(dir)
	if err != nil {
		t.Fatal(err)
	}
	filtered, err := fsutil.NewFilterFS(all, &fsutil.FilterOpt{ExcludePatterns: patterns})
	if err != nil {
		t.Fatal(err)
	}
	sent := map[string][]byte{}
	err = filtered.Walk(t.Context(), "/", func(file string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		r, err := filtered.Open(file)
		if err != nil {
			// The walk would take this error for a file that has vanished, and hide it.
			t.Errorf("BuildKit lists a file that it cannot send: %v", err)
			return nil
		}
		defer r.Close()
		sent[file], err = io.ReadAll(r)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sent
}

// dirWith returns a new directory that holds these files.
func dirWith(t *testing.T, files map[string][]byte) string {
	t.Helper()
	dir := t.TempDir()
	for file, content := range files {
		to := filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(to, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// The files that Docker gets are enough to build the programs, with all that they embed.
func TestDockerGetsWhatItBuilds(t *testing.T) {
	sent := sentToDocker(t, root)
	size := 0
	for _, content := range sent {
		size += len(content)
	}
	t.Logf("Docker gets %d files with %d bytes", len(sent), size)
	if size > 10<<20 {
		t.Fatal("Docker gets more than 10 MiB")
	}
	goOnPrograms := func(dir string, args ...string) string {
		args = append(args, "-buildvcs=false", "./cmd/tidewire", "./cmd/tidectl", "./cmd/tidewire-demo")
		var said strings.Builder
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		cmd.Stderr = &said
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("go %s in %s: %v\n%s", args[0], dir, err, &said)
		}
		return string(out)
	}
	// With -trimpath, Go's cache serves a copy in another directory too.
	dir := dirWith(t, sent)
	goOnPrograms(dir, "build", "-trimpath", "-ldflags=-s -w", "-o", t.TempDir())

	// A build also succeeds if only some files of an embedded directory are there.
	listInputs := []string{"list", "-deps", "-f", "{{.ImportPath}} {{.GoFiles}} {{.SFiles}} {{.EmbedFiles}}"}
	got := goOnPrograms(dir, listInputs...)
	for line := range strings.Lines(goOnPrograms(root, listInputs...)) {
		if !strings.Contains(got, line) {
			t.Errorf(".dockerignore leaves out files of %s", line)
		}
	}
}

// checkKeptFromDocker puts the files into each kind of directory that .dockerignore tells apart, and
// fails if Docker gets one of them.
func checkKeptFromDocker(t *testing.T, files ...string) {
	t.Helper()
	dirs := []string{
		".", "clients/go", "clients/js", "cmd/tidewire", "wsedge/describe",
		"server/console/page", "cmd/tidewire-demo/page",
		"cmd/tidewire.old", // It is excluded for its dot, but Go files in it are not.
	}
	planted := map[string][]byte{}
	for _, dir := range dirs {
		for _, file := range files {
			planted[path.Join(dir, file)] = nil
		}
	}
	for file := range sentToDocker(t, dirWith(t, planted)) {
		t.Errorf("Docker gets %s", file)
	}
}

// What work leaves in the tree stays out of the build, even in an embedded directory.
func TestDockerGetsNoLeftovers(t *testing.T) {
	checkKeptFromDocker(t,
		"node_modules/a/index.js", "node_modules/a/a.go", "node_modules/a/LICENSE",
		"data/meta.json", "data/lock", "testdata/main.go", "a_test.go",
		".env.local", ".git/config", ".cache/a.go", "prod.env", "tls.key", "key.pem", "admin-token",
		"client.p12", "truststore.jks", "tidewire.keytab", "index.html~", "__debug_bin1",
	)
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
	for file := range files {
		if err := exec.CommandContext(t.Context(), "git", "-C", dir, "check-ignore", file).Run(); err != nil {
			t.Errorf(".gitignore lacks %s: %v", file, err)
		}
		checkKeptFromDocker(t, file)
	}
}
