package config

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestSharedSettings(t *testing.T) {
	type set = map[string]string
	base := set{
		"TIDEWIRE_KAFKA_TOPICS": "prices,chat", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": strings.Repeat("abcdefgh", 4),
		"TIDEWIRE_USER_SUB": "/chat/*", "TIDEWIRE_AUTH_JWKS_URL": "https://keys.example/set?key=one",
		"TIDEWIRE_AUTH_JWT_ISSUER": "https://keys.example", "TIDEWIRE_AUTH_JWT_AUDIENCE": "shop",
	}
	digests := func(change set) map[string]string {
		all := maps.Clone(base)
		maps.Copy(all, change)
		setEnv(t, all)
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		return c.Shared
	}
	usual := digests(nil)
	// Nodes of different releases compare the digests, so those of release 0.5.0 must stay as they are. A
	// variable that is shared since then must be left out of this hash.
	const released = "e6ccca14541d9472c9561ace8509cd39479ea7c8770863a57e2608f92f4b33d5"
	old := maps.Clone(usual)
	for _, name := range []string{"TIDEWIRE_AUTH_JWT_SECRET_ENCODING", "TIDEWIRE_AUTH_JWT_USER_CLAIM", anyAudienceDigest} {
		delete(old, name)
	}
	if got := fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, old))); len(old) != 30 || got != released {
		t.Errorf("the digests of %d variables have the hash %s, want 30 and %s: %v", len(old), got, released, old)
	}
	for _, tc := range []struct {
		name, value string
		differs     bool
	}{
		{"TIDEWIRE_KAFKA_TOPICS", "chat", true},
		{"TIDEWIRE_KAFKA_TOPICS", "chat, prices", false},
		{"TIDEWIRE_USER_SUB", "/prices/*", true},
		{"TIDEWIRE_AUTH", "JWT", false},
		{"TIDEWIRE_KAFKA_GROUP_ID", "tidewire", false},
		{"TIDEWIRE_AUTH_JWT_USER_CLAIM", "sub", true},
		{"TIDEWIRE_AUTH_JWT_SECRET_ENCODING", "Text", false},
		// Nothing of a secret goes into a digest.
		{"TIDEWIRE_AUTH_JWT_SECRET", strings.Repeat("12345678", 4), false},
		{"TIDEWIRE_AUTH_JWKS_URL", "https://keys.example/set?key=two", false},
		{"TIDEWIRE_AUTH_JWT_SECRET_2", strings.Repeat("12345678", 4), true},
	} {
		var got, want []string
		for name, digest := range digests(set{tc.name: tc.value}) {
			if digest != usual[name] {
				got = append(got, name)
			}
		}
		if tc.differs {
			want = []string{tc.name}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s=%s changes %v, want %v", tc.name, tc.value, got, want)
		}
	}
}

// Otherwise an edge would get a warning with such a variable, and an alert without it.
func TestEdgeComparesNothingThatItShouldLeaveOut(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_ROLE": "edge", "TIDEWIRE_NODE_ID": "e1", "TIDEWIRE_EDGE_SECRET": clusterSecret, "TIDEWIRE_CLUSTER_PEERS": "n1=127.0.0.1:7070",
		"TIDEWIRE_KAFKA_TOPICS": "prices", "TIDEWIRE_KAFKA_GROUP_ID": "shop", "TIDEWIRE_KAFKA_START": "earliest",
	})
	c, err := FromEnv()
	if err != nil || len(c.Ineffective) != 2 || c.Shared["TIDEWIRE_KAFKA_TOPICS"] == "" {
		t.Fatal(err, c.Ineffective, c.Shared)
	}
	for _, s := range c.Ineffective {
		if c.Shared[s.Variable] != "" {
			t.Errorf("the edge compares it with the voters, although %s", s)
		}
	}
}
