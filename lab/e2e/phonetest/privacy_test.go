package phonetest

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestPrivacyManifest checks that the Swift package declares the kinds of calls for which Apple
// wants a reason, and no others. Otherwise the App Store may refuse an app that uses it.
func TestPrivacyManifest(t *testing.T) {
	t.Parallel()
	read := func(pattern string) string {
		paths, _ := filepath.Glob(filepath.Join(testdata, "..", pattern))
		if len(paths) == 0 {
			t.Fatalf("there is no %s", pattern)
		}
		var all []byte
		for _, path := range paths {
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, content...)
		}
		return string(all)
	}
	if !strings.Contains(read("Package.swift"), `.copy("PrivacyInfo.xcprivacy")`) {
		t.Error("Package.swift does not ship PrivacyInfo.xcprivacy")
	}
	var manifest struct {
		APIs []struct {
			Category string   `xml:"string"`
			Reasons  []string `xml:"array>string"`
		} `xml:"dict>array>dict"`
	}
	if err := xml.Unmarshal([]byte(read("clients/swift/Sources/Tidewire/PrivacyInfo.xcprivacy")), &manifest); err != nil {
		t.Fatal(err)
	}
	hasReason := map[string]bool{}
	for _, api := range manifest.APIs {
		hasReason[strings.TrimPrefix(api.Category, "NSPrivacyAccessedAPICategory")] = len(api.Reasons) > 0
	}
	sources := read("clients/swift/Sources/Tidewire/*.swift")
	for category, calls := range map[string]string{
		"FileTimestamp":  `[mM]odificationDate|[cC]reationDate|\b[fl]?stat\(`,
		"SystemBootTime": `systemUptime|uptimeNanoseconds|mach_absolute_time`,
		"DiskSpace":      `volume\w+Capacity|system(Free)?Size|statv?fs\(`,
		"UserDefaults":   `UserDefaults`,
	} {
		if isUsed := regexp.MustCompile(calls).MatchString(sources); isUsed != hasReason[category] {
			t.Errorf("%s: the sources use it: %t; the manifest gives a reason: %t", category, isUsed, hasReason[category])
		}
	}
}
