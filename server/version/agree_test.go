package version

import (
	"os"
	"regexp"
	"testing"
)

// Programs, clients and chart have one version, and the pages that tell what to install name it.
func TestVersionsAgree(t *testing.T) {
	const (
		npm    = `"name": "tidewire",\s+"version": "(.*)"`
		maven  = `<artifactId>tidewire</artifactId>\s+<version>(.*)</version>`
		gradle = `io\.github\.tidewire:tidewire:([^"]*)"`
		packed = `tidewire-(\S*)\.tgz`
	)
	for file, pattern := range map[string]string{
		"README.md": `(?:tidewire-|Status:\*\* version )(\S*)(?:\.tgz|, built)`,
		"testdata/phones/kotlin/newcomer/pom.xml": maven,
		"CHANGELOG.md":                                  `(?s)\A.*?\n## (\d\S*)`, // the first heading with a number
		"clients/dart/pubspec.yaml":                     `(?m)^version: (.*)`,
		"clients/go/version.go":                         `func Release\(\) string \{ return "(.*)"`,
		"clients/js/README.md":                          packed,
		"clients/js/package-lock.json":                  npm,
		"clients/js/package.json":                       npm,
		"clients/kotlin/README.md":                      `io[./]github[./]tidewire[:/]tidewire[:/]([^"\s]*)`, // the dependency, and the folder of the jar
		"clients/kotlin/pom.xml":                        maven,
		"clients/swift/Sources/Tidewire/Tidewire.swift": `static let version = "(.*)"`,
		"deploy/helm/tidewire/Chart.yaml":               `(?m)^(?:version|appVersion): "?([^"\n]*)`,
		"examples/my-orders-react/README.md":            packed,
		"examples/react-native/README.md":               packed,
		"examples/android/app/build.gradle.kts":         gradle,
		"package.json":                                  npm,
		"testdata/phones/kotlin/android/pom.xml":        maven,
	} {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(pattern).FindAllSubmatch(text, -1)
		if found == nil {
			t.Errorf("%s names no version: nothing matches %s", file, pattern)
		}
		for _, match := range found {
			if got := string(match[1]); got != Number {
				t.Errorf("%s has the version %s, and the programs have %s", file, got, Number)
			}
		}
	}
}
