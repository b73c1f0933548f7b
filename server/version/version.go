// Package version returns the version of the running program.
package version

import (
	"regexp"
	"runtime/debug"
	"sync"
)

const module = "github.com/tidewire/tidewire"

// Number is the release that this source is. The clients and the chart have it too: TestVersionsAgree
// names each place, and `make release` reads it from this line.
const Number = "0.13.0"

// release is set by the linker in releases (-X …/version.release=v1.2.3).
var release = ""

// Version returns the version of this build: of the release, of the module if `go install` has
// fetched a tag, or else Number with the commit, as in v1.2.3+0123456789ab.
var Version = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	return of(release, info)
})

// pseudoVersion matches the end of the version that Go makes up for a commit without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

func of(release string, info *debug.BuildInfo) string {
	if release != "" {
		return release
	}
	if info == nil {
		return "v" + Number
	}
	// If the program was built from another module, as with `go tool`, the commit is that module's.
	if info.Main.Path != module {
		for _, d := range info.Deps {
			if d.Path == module {
				return ofModule(d.Version)
			}
		}
		return "v" + Number
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return "v" + Number + "+" + s.Value[:12]
		}
	}
	return ofModule(info.Main.Version)
}

func ofModule(version string) string {
	if commit := pseudoVersion.FindStringSubmatch(version); commit != nil {
		return "v" + Number + "+" + commit[1]
	}
	if version == "" || version == "(devel)" {
		return "v" + Number
	}
	return version
}
