package proxytest

import (
	"os"
	"regexp"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

// All variables that docs/proxies.md and docs/kubernetes.md name exist, also those that no test here sets.
func TestPageNamesRealVariables(t *testing.T) {
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	kubernetes, err := os.ReadFile("../../../docs/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for _, v := range config.Variables() {
		known[v.Name] = true
	}
	names := regexp.MustCompile(`TIDEWIRE_[A-Z_]+`).FindAllString(string(b)+string(kubernetes), -1)
	for _, name := range names {
		if !known[name] {
			t.Errorf("there is no %s", name)
		}
	}
	if len(names) == 0 {
		t.Error("the page names no variable")
	}
}
