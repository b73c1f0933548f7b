package nodetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// BuildClient builds the JavaScript client in dir with its types, unless the build is newer than
// its sources. It is after `make js`: then tests save the seconds of a build, and none of them
// rewrites files that another one reads.
func BuildClient(t testing.TB, dir string) {
	t.Helper()
	changed := func(patterns ...string) (times []time.Time) {
		for _, pattern := range patterns {
			files, _ := filepath.Glob(filepath.Join(dir, pattern)) // fails only for an invalid pattern
			for _, file := range files {
				if info, err := os.Stat(file); err == nil {
					times = append(times, info.ModTime())
				}
			}
		}
		return times
	}
	built, sources := changed("dist/index.d.ts", "dist/cjs/index.d.ts"), changed("src", "src/*", "build.js", "tsconfig.json", "package-lock.json")
	if len(built) == 2 && !slices.ContainsFunc(sources, slices.MinFunc(built, time.Time.Compare).Before) {
		return
	}
	cmd := exec.CommandContext(t.Context(), "npm", "run", "types")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("npm run types in clients/js: %v\n%.2000s", err, out)
	}
}
