package config

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// A configuration that leaves something open is reported, with the setting that closes it. What is
// closed is not reported.
func TestExposures(t *testing.T) {
	type set = map[string]string
	jwt := set{"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": strings.Repeat("k", 32)}
	sasl := set{"TIDEWIRE_KAFKA_SASL_MECHANISM": "PLAIN", "TIDEWIRE_KAFKA_SASL_USERNAME": "u", "TIDEWIRE_KAFKA_SASL_PASSWORD": "p"}
	const local, brokers = "TIDEWIRE_LISTEN", "TIDEWIRE_KAFKA_BROKERS"
	keySet := set{local: "127.0.0.1:8080", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWKS_URL": "https://idp.example/keys",
		"TIDEWIRE_AUTH_JWT_ISSUER": "*", "TIDEWIRE_AUTH_JWT_AUDIENCE": "*"}
	ours := set{"TIDEWIRE_AUTH_JWT_ISSUER": "i", "TIDEWIRE_AUTH_JWT_AUDIENCE": "a"}
	for _, tc := range []struct {
		name  string
		set   []set
		warns []string // a part of each warning and of its remedy, in order
		open  string   // a part of the rest of the output
	}{
		{"open to the network", []set{{"TIDEWIRE_KAFKA_PUBLISH_TOPICS": "chat"}}, []string{"everybody who reaches it may read prices and publish to chat|TIDEWIRE_AUTH=jwt"}, "admin port"},
		{"in a container", []set{{"TIDEWIRE_AUTH": "", "TIDEWIRE_LOCAL_CONTAINER": "true"}}, []string{"everybody who reaches it may read prices|container's port on 127.0.0.1 only"}, ""},
		{"on this machine alone", []set{{local: "127.0.0.1:8080"}}, nil, "every program on this machine may read prices"},
		{"the admin port beside a login", []set{jwt, {local: "127.0.0.1:8080"}}, nil,
			"publish, revoke tokens and change the cluster's members, and so may everybody whom a proxy or tunnel forwards"},
		{"tokens without TLS", []set{jwt}, []string{"tokens cross the network unencrypted|TIDEWIRE_TLS_CERT"}, ""},
		{"tokens behind a proxy", []set{jwt, {"TIDEWIRE_TRUSTED_PROXIES": "10.0.0.1"}}, nil, "admin port"},
		{"some topics for all", []set{jwt, {local: "localhost:8080", "TIDEWIRE_ANONYMOUS_SUB": "/prices/*,/news", "TIDEWIRE_ANONYMOUS_PUB": "/in/a/*", "TIDEWIRE_KAFKA_TOPICS": "prices,news", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "in"}}, nil,
			"may read /news, /prices/* and publish to /in/a/* without a token"},
		{"a key set for all apps", []set{keySet}, []string{"tokens for other apps|Set TIDEWIRE_AUTH_JWT_ISSUER and TIDEWIRE_AUTH_JWT_AUDIENCE"}, ""},
		{"a key set without audience", []set{keySet, {"TIDEWIRE_AUTH_JWT_ISSUER": "i"}}, []string{"tokens for other apps|Set TIDEWIRE_AUTH_JWT_AUDIENCE"}, ""},
		{"all users", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/*,/prices/${sub}", "TIDEWIRE_USER_PUB": "/in/a", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "in"}}, nil, "can sign in may read /prices/* and publish to /in/a\n"},
		{"a claim that users choose", []set{keySet, ours, {"TIDEWIRE_USER_PUB": "/prices/${user_metadata.shop}"}}, []string{"users can change user_metadata.shop|app_metadata"}, ""},
		{"an attribute of Cognito", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/${custom:shop}"}}, nil, "Cognito lets users change custom:shop"},
		{"a tenant of Firebase", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/${firebase.tenant}"}}, nil, "Disable sign-up"},
		{"a login of Okta", []set{keySet, ours, {"TIDEWIRE_AUTH_JWT_ISSUER": "https://id.example/oauth2/default", "TIDEWIRE_USER_SUB": "/prices/${sub}"}}, nil, "Use ${uid}"},
		{"an address", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/${email}"}}, nil, "add email_verified"},
		{"a login", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/${preferred_username}"}}, nil, "change preferred_username"},
		{"a nickname", []set{keySet, ours, {"TIDEWIRE_USER_SUB": "/prices/${nickname}"}}, []string{"users can change nickname|app_metadata"}, ""},
		{"an id that users write", []set{keySet, ours, {"TIDEWIRE_AUTH_JWT_USER_CLAIM": "user_metadata.live"}}, []string{"users can change user_metadata.live|app_metadata"}, ""},
		{"permissions that users write", []set{keySet, ours, {"TIDEWIRE_AUTH_JWT_CLAIM": "user_metadata.live"}}, []string{"users can change user_metadata.live|app_metadata"}, ""},
		{"a name of somebody else", []set{{local: "127.0.0.1:8080"}}, nil, "DNS rebinding"},
		{"nothing", []set{jwt, {local: "127.0.0.1:8080", "TIDEWIRE_ADMIN_TOKEN": strings.Repeat("a", 24)}}, nil, "Nothing is open"},
		{"pages of every site", []set{{local: "127.0.0.1:8080", "TIDEWIRE_ALLOWED_ORIGINS": "*"}}, nil, "pages of every site"},
		{"a password in the clear", []set{sasl, {local: "127.0.0.1:8080"}}, []string{"SASL PLAIN sends the password|TIDEWIRE_KAFKA_TLS=on"}, ""},
		{"a password on this machine", []set{sasl, {local: "127.0.0.1:8080", brokers: "127.0.0.1:9092"}}, nil, ""},
		{"a password over TLS", []set{sasl, {local: "127.0.0.1:8080", "TIDEWIRE_KAFKA_TLS": "on"}}, nil, ""},
		{"an open cluster port", []set{{local: "127.0.0.1:8080", "TIDEWIRE_CLUSTER_INSECURE": "true"}}, []string{"read and change everything|TIDEWIRE_CLUSTER_SECRET"}, ""},
		{"the admin's token in the clear", []set{{local: "127.0.0.1:8080", "TIDEWIRE_ADMIN_LISTEN": ":8081", "TIDEWIRE_ADMIN_TOKEN": strings.Repeat("a", 24)}},
			[]string{"admin token crosses|TIDEWIRE_ADMIN_TLS_CERT"}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			all := set{"TIDEWIRE_KAFKA_TOPICS": "prices"}
			for _, some := range tc.set {
				for k, v := range some {
					all[k] = v
				}
			}
			setEnv(t, all)
			c, err := FromEnv()
			if err != nil {
				t.Fatal(err)
			}
			var warned []Exposure
			for _, e := range c.Exposures() {
				if e.Warn {
					warned = append(warned, e)
				}
			}
			if len(warned) != len(tc.warns) {
				t.Fatalf("warned of %v, want %q", warned, tc.warns)
			}
			for i, want := range tc.warns {
				what, remedy, _ := strings.Cut(want, "|")
				if !strings.Contains(warned[i].What, what) || !strings.Contains(warned[i].Remedy, remedy) {
					t.Errorf("warned of %v, want %q", warned[i], want)
				}
			}
			var out bytes.Buffer
			if faults, err := Check(&out); err != nil || faults != (len(warned) > 0) || !strings.Contains(out.String(), tc.open) || strings.Count(out.String(), "WARNING") != len(warned) {
				t.Errorf("tidewire check: %v, want %q in\n%s", err, tc.open, &out)
			}
		})
	}
}

// Addresses are printed without passwords and keys, which the addresses of many services contain.
func TestAddressesAreShownWithoutSecrets(t *testing.T) {
	for value, want := range map[string]string{
		"kafka:9092,b:9092":                             "kafka:9092,b:9092",
		"https://a.example/x":                           "https://a.example/x",
		"https://a.example/x?code=PLANTED,2":            "https://a.example/x?…",
		"https://me:PLANTED@a.example/x#PLANTED":        "https://a.example/x?…",
		"https://me:PLAN/TED@a.example/x":               "https://a.example/x",
		"https://a.example?k=PLANTED,https://b.example": "https://a.example?…,https://b.example",
	} {
		if got := printable(value); got != want {
			t.Errorf("%q is shown as %q, want %q", value, got, want)
		}
	}
	setEnv(t, map[string]string{
		"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWKS_URL": "https://idp.example/keys?k=PLANTED", "TIDEWIRE_AUTH_WEBHOOK": "https://authz.example/decide?code=PLANTED",
		"TIDEWIRE_AUTH_JWT_ISSUER": "i", "TIDEWIRE_AUTH_JWT_AUDIENCE": "a",
	})
	var out bytes.Buffer
	if err := Print(&out); err != nil || strings.Contains(out.String(), "PLANTED") || !strings.Contains(out.String(), "https://authz.example/decide?…") {
		t.Errorf("tidewire config: %v\n%s", err, &out)
	}
	t.Setenv("TIDEWIRE_AUTH_WEBHOOK", "http://authz.example/decide?code=PLANTED")
	t.Setenv("TIDEWIRE_KAFKA_OAUTH_TOKEN_URL", "ftp://PLANTED@idp.example")
	if _, err := FromEnv(); err == nil || strings.Contains(err.Error(), "PLANTED") || !strings.Contains(err.Error(), "authz.example") {
		t.Errorf("the error for a wrong address: %v", err)
	}
}

// The threat model offers both settings against guesses from lengths.
func TestNeverCompressed(t *testing.T) {
	for _, tc := range []struct {
		name, value string
		others      bool
	}{{"TIDEWIRE_UNCOMPRESSED_TOPICS", "secrets", false}, {"TIDEWIRE_COMPRESSION", "off", true}} {
		setEnv(t, map[string]string{tc.name: tc.value})
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		if !c.NeverCompressed("secrets") || c.NeverCompressed("prices") != tc.others {
			t.Errorf("%s=%s: secrets %v, prices %v", tc.name, tc.value, c.NeverCompressed("secrets"), c.NeverCompressed("prices"))
		}
	}
}

// The cluster port is closed exactly if a node has a login and no use for the port, and check lists it whenever it
// serves somebody without authentication.
func TestWhoMayUseTheClusterPort(t *testing.T) {
	type set = map[string]string
	const closed, protected, local = "closed", "protected", "local"
	const peers, insecure = "TIDEWIRE_CLUSTER_PEERS", "TIDEWIRE_CLUSTER_INSECURE"
	cert, key := certtest.NewCA(t).Write(t, t.TempDir(), 1)
	jwt := set{"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret}
	for name, tc := range map[string]struct {
		login, more set
		want        string
	}{
		"tokens":                {jwt, nil, closed},
		"webhook":               {set{"TIDEWIRE_AUTH_WEBHOOK": "https://authz.example/ask"}, nil, closed},
		"client certificates":   {set{"TIDEWIRE_TLS_CERT": cert, "TIDEWIRE_TLS_KEY": key, "TIDEWIRE_TLS_CLIENT_CA": cert}, nil, closed},
		"admin token":           {set{"TIDEWIRE_ADMIN_TOKEN": strings.Repeat("a", 24)}, nil, closed},
		"only itself as a peer": {jwt, set{peers: "n1=127.0.0.1:7070"}, closed},
		"edges":                 {jwt, set{"TIDEWIRE_EDGE_SECRET": clusterSecret}, closed},
		"no login":              {nil, nil, local},
		"peers":                 {jwt, set{peers: "n1=127.0.0.1:7070,n2=127.0.0.1:7170"}, local},
		"insecure":              {jwt, set{insecure: "true"}, local},
		"insecure and a secret": {jwt, set{insecure: "true", "TIDEWIRE_CLUSTER_SECRET": clusterSecret}, local},
		"a secret":              {jwt, set{"TIDEWIRE_CLUSTER_SECRET": clusterSecret}, protected},
		"an edge":               {jwt, set{"TIDEWIRE_ROLE": "edge", "TIDEWIRE_EDGE_SECRET": clusterSecret, peers: "n2=127.0.0.1:7170"}, protected},
	} {
		t.Run(name, func(t *testing.T) {
			all := set{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_CLUSTER_LISTEN": "127.0.0.1:7070"}
			maps.Copy(all, tc.login)
			maps.Copy(all, tc.more)
			setEnv(t, all)
			c, err := FromEnv()
			if err != nil {
				t.Fatal(err)
			}
			open := fmt.Sprint(c.Exposures())
			isListed := strings.Contains(open, "cluster port 127.0.0.1:7070: every program on this machine")
			if c.IsClusterPortClosed() != (tc.want == closed) || isListed != (tc.want == local) {
				t.Errorf("want %s, got closed: %v, and the exposures %s", tc.want, c.IsClusterPortClosed(), open)
			}
		})
	}
}
