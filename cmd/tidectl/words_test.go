package main

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/version"
)

// Every variable that a help text names exists, so that people can copy it from there.
func TestHelpNamesVariablesThatExist(t *testing.T) {
	var known bytes.Buffer
	if err := config.Usage(&known); err != nil {
		t.Fatal(err)
	}
	name := regexp.MustCompile(`\bTIDEWIRE_[A-Z_]+\b`)
	names := map[string]bool{"TIDEWIRE_TOKEN": true, "TIDEWIRE_ADMIN_TOKEN_FILE": true, "TIDEWIRE_AUTH_JWT_SECRET_FILE": true} // tidectl's own, and what every secret has
	for _, n := range name.FindAllString(known.String(), -1) {
		names[n] = true
	}
	for _, command := range []string{"", "sub", "pub", "request", "status", "members", "token", "revoke", "verify", "bench"} {
		r := startCmd(t, nil, nil, strings.Fields(command+" -h")...)
		r.wait(t, exitOK)
		for _, n := range name.FindAllString(r.out.String(), -1) {
			if !names[n] {
				t.Errorf("tidectl %s -h names %s, which does not exist", command, n)
			}
		}
	}
}

func TestVersion(t *testing.T) {
	for _, command := range []string{"version", "-version", "--version"} {
		r := startCmd(t, nil, nil, command)
		r.wait(t, exitOK)
		if r.out.String() != version.Version()+"\n" {
			t.Errorf("%s: %s", command, r.out.String())
		}
	}
}

func TestMisspeltFlag(t *testing.T) {
	r := startCmd(t, nil, nil, "sub", "/a", "-node", "127.0.0.1:1")
	r.wait(t, exitUsage)
	if !strings.Contains(r.err.String(), "did you mean -nodes?") {
		t.Errorf("err %s", r.err.String())
	}
}

// tidectl does not link the node's configuration, so it repeats this one default.
func TestAdminAddressIsTheNodesDefault(t *testing.T) {
	if want := config.Defaults().AdminListen; nodeAdminListen != want {
		t.Errorf("tidectl assumes %s, a node listens on %s", nodeAdminListen, want)
	}
}
