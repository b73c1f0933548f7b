package version

import (
	"runtime/debug"
	"testing"
)

// Before, a program from `go install …@v1.2.3` said that it was "dev".
func TestVersion(t *testing.T) {
	commit := []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: "0123456789abcdef0123456789abcdef01234567"}}
	ours := func(version string) debug.Module { return debug.Module{Path: module, Version: version} }
	installed := ours("v1.2.3")
	for name, c := range map[string]struct {
		release string
		info    *debug.BuildInfo
		want    string
	}{
		"a release":               {"v2.0.0", &debug.BuildInfo{Main: ours("(devel)")}, "v2.0.0"},
		"go install":              {"", &debug.BuildInfo{Main: installed}, "v1.2.3"},
		"go build in a clone":     {"", &debug.BuildInfo{Main: ours("v1.2.4-0.20260102030405-0123456789ab+dirty"), Settings: commit}, "v" + Number + "+0123456789ab"},
		"go install of a commit":  {"", &debug.BuildInfo{Main: ours("v0.0.0-20260102030405-0123456789ab")}, "v" + Number + "+0123456789ab"},
		"go tool":                 {"", &debug.BuildInfo{Main: debug.Module{Path: "example.com/app", Version: "v9.9.9"}, Deps: []*debug.Module{&installed}, Settings: commit}, "v1.2.3"},
		"without version control": {"", &debug.BuildInfo{Main: ours("(devel)")}, "v" + Number},
		"without modules":         {"", nil, "v" + Number},
	} {
		if got := of(c.release, c.info); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
