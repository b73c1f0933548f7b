package config

import (
	"fmt"
	"strings"
	"testing"
)

// refused is an environment with which a node does not start, and what the error must contain.
type refused struct {
	set   map[string]string // names without the prefix
	parts []string
}

// allRefused tests each environment in a test of its own. Names of variables get the prefix. The
// error must be one line, and must not contain secret, if that is set.
func allRefused(t *testing.T, prefix, secret string, all []refused) {
	t.Helper()
	for _, r := range all {
		t.Run(fmt.Sprint(r.set), func(t *testing.T) {
			set := map[string]string{"TIDEWIRE_NODE_ID": "n1"}
			for name, value := range r.set {
				set[prefix+name] = value
			}
			setEnv(t, set)
			_, err := FromEnv()
			if err == nil {
				t.Fatal("accepted")
			}
			for _, part := range r.parts {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%q does not contain %q", err, part)
				}
			}
			if strings.Contains(err.Error(), "\n") || secret != "" && strings.Contains(err.Error(), secret) {
				t.Errorf("more than one line, or a secret: %q", err)
			}
		})
	}
}
