package config

import (
	"maps"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// A node starts only with a login, on loopback, or with TIDEWIRE_AUTH=none. With loopback alone, it checks Host.
func TestNodeWithoutLoginStartsOnlyOnLoopback(t *testing.T) {
	type set = map[string]string
	const listen = "TIDEWIRE_LISTEN"
	const refused, ownHosts, anyHost = "refused", "own hosts", "any host"
	cert, key := certtest.NewCA(t).Write(t, t.TempDir(), 1)
	edge := set{"TIDEWIRE_ROLE": "edge", "TIDEWIRE_NODE_ID": "e1", "TIDEWIRE_CLUSTER_PEERS": "n1=n1:7070", "TIDEWIRE_EDGE_SECRET": longSecret}
	for name, tc := range map[string]struct {
		set  set
		want string
	}{
		"default":             {nil, refused},
		"all addresses":       {set{listen: "0.0.0.0:9000"}, refused},
		"all IPv6 addresses":  {set{listen: "[::]:8080"}, refused},
		"private address":     {set{listen: "10.0.0.1:8080"}, refused},
		"name":                {set{listen: "localhost.example.com:8080"}, refused},
		"blank value":         {set{"TIDEWIRE_AUTH": " \r"}, refused},
		"TLS":                 {set{"TIDEWIRE_TLS_CERT": cert, "TIDEWIRE_TLS_KEY": key}, refused},
		"hosts":               {set{"TIDEWIRE_HOSTS": "live.example.com"}, refused},
		"loopback":            {set{listen: "127.0.0.1:8080"}, ownHosts},
		"IPv6 loopback":       {set{listen: "[::1]:8080"}, ownHosts},
		"localhost":           {set{listen: "localhost:8080"}, ownHosts},
		"local container":     {set{"TIDEWIRE_LOCAL_CONTAINER": "true"}, ownHosts},
		"other container":     {set{"TIDEWIRE_LOCAL_CONTAINER": "false"}, refused},
		"none in a container": {set{"TIDEWIRE_LOCAL_CONTAINER": "true", "TIDEWIRE_AUTH": "none"}, anyHost},
		"none":                {set{"TIDEWIRE_AUTH": "none"}, anyHost},
		"none from Windows":   {set{"TIDEWIRE_AUTH": "\"None\"\r"}, anyHost},
		"none on loopback":    {set{"TIDEWIRE_AUTH": "none", listen: "127.0.0.1:8080"}, anyHost},
		"none with hosts":     {set{"TIDEWIRE_AUTH": "none", "TIDEWIRE_HOSTS": "live.example.com"}, ownHosts},
		"tokens":              {set{"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret}, anyHost},
		"webhook":             {set{"TIDEWIRE_AUTH_WEBHOOK": "https://auth.example.com/decide"}, anyHost},
		"client certificates": {set{"TIDEWIRE_TLS_CERT": cert, "TIDEWIRE_TLS_KEY": key, "TIDEWIRE_TLS_CLIENT_CA": cert}, anyHost},
	} {
		for role, ofRole := range map[string]set{"voter": nil, "edge": edge} {
			t.Run(name+"/"+role, func(t *testing.T) {
				all := set{"TIDEWIRE_AUTH": ""}
				maps.Copy(all, ofRole)
				maps.Copy(all, tc.set)
				setEnv(t, all)
				c, err := FromEnv()
				if (err != nil) != (tc.want == refused) {
					t.Fatalf("want %s, got the error %v", tc.want, err)
				}
				if err != nil {
					for _, way := range []string{"TIDEWIRE_AUTH=jwt", "TIDEWIRE_LISTEN=127.0.0.1:", "TIDEWIRE_AUTH=none"} {
						if !strings.Contains(err.Error(), way) || strings.Contains(err.Error(), "\n") {
							t.Errorf("want one line with %s, got %v", way, err)
						}
					}
					return
				}
				if want := tc.want == ownHosts && all["TIDEWIRE_AUTH"] == ""; c.IsLocalOnly() != want {
					t.Errorf("want the port for this machine alone: %v", want)
				}
				hosts := c.ClientHosts()
				if (hosts == nil) != (tc.want == anyHost) {
					t.Fatalf("want %s, got the hosts %q", tc.want, hosts)
				}
				if hosts.Contain("stranger.example:8080") || !hosts.Contain("10.0.2.2:8080") || !hosts.Contain("localhost:8080") {
					t.Errorf("the hosts are %q", hosts)
				}
			})
		}
	}
}

// The output of `tidewire config` may become a node's settings, so it must not choose none for the operator.
func TestPrintedSettingsDoNotOpenTheNode(t *testing.T) {
	setEnv(t, map[string]string{"TIDEWIRE_AUTH": "", "TIDEWIRE_LISTEN": "127.0.0.1:8080"})
	var out strings.Builder
	if err := Print(&out); err != nil || !strings.Contains(out.String(), "\nTIDEWIRE_AUTH=\n") {
		t.Errorf("%v:\n%s", err, &out)
	}
}

// While a rolling restart adds TIDEWIRE_AUTH=none, the nodes must not report that their settings differ.
func TestNoneAndNoValueAreTheSameSharedSetting(t *testing.T) {
	digests := map[string]string{}
	for _, auth := range []string{"", "none"} {
		setEnv(t, map[string]string{"TIDEWIRE_AUTH": auth, "TIDEWIRE_LISTEN": "127.0.0.1:8080"})
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		digests[auth] = c.Shared["TIDEWIRE_AUTH"]
	}
	if digests[""] == "" || digests[""] != digests["none"] {
		t.Errorf("the digests are %q", digests)
	}
}
