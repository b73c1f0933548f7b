package deploytest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/version"
)

// The test commits a copy of the real files as the last release, changes them, and asks .ci/run what it would do.
func TestShortTierSelectsThePhonesThatHaveChanged(t *testing.T) {
	dir := t.TempDir()
	shellOutput(t, fmt.Sprintf(`
		git ls-files -z .ci Makefile Package.swift server/version clients examples 'testdata/phones/*/run.sh' |
			tar --null -T - -cf - | tar -xf - -C %[1]q
		cd %[1]q
		echo 'OLD ?= HEAD' >Makefile
		git init -q && git add -Af
		git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm release`, dir))
	newVersion := fmt.Sprintf(`edit() { sed "$1" "$2" >.git/edited; cat .git/edited >"$2"; }
		for file in $(git grep -lIF %[1]s); do edit 's/%[2]s/77.10.0/g' "$file"; done
	`, version.Number, regexp.QuoteMeta(version.Number))
	for _, c := range []struct{ name, change, want string }{
		{"nothing", "", ""},
		{"a new version", newVersion + "git diff clients/swift | grep -q 77.10.0", ""},
		{"another edit in the version's line", newVersion + `edit 's/^version: .*/&+1/' clients/dart/pubspec.yaml`, "dart"},
		{"the example for Android", "echo >>examples/android/app/build.gradle.kts", "kotlin"},
		{"the tutorial's phone", "echo >>examples/my-orders/phone/pubspec.yaml", "dart"},
		{"Swift's manifest", "echo >>Package.swift", "swift"},
		{"an untracked file", "touch 'examples/react-native/new file.ts'", "react-native"},
		{"an added file", "touch clients/js/new.js; git add clients/js", "js"},
		{"a removed file", "rm clients/kotlin/pom.xml", "kotlin"},
	} {
		plan := shellOutput(t, fmt.Sprintf("cd %q; git reset -q --hard; git clean -qf\n%s\n.ci/run --dry-run", dir, c.change))
		_, rest, _ := strings.Cut(plan, "make phones PHONES=")
		if got, _, _ := strings.Cut(rest, "\n"); got != c.want {
			t.Errorf("%s selects %q, want %q", c.name, got, c.want)
		}
	}
}
