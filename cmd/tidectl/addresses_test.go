package main

import (
	"errors"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/lab/bench"
)

// plainServer returns the address of a server without TLS, and the number of requests that it could read.
func plainServer(t *testing.T) (string, *atomic.Int64) {
	requests := new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		_, _ = w.Write([]byte(`{}`))
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), requests
}

// Only -ca used to turn on TLS. With any other way to ask for it, the admin token was sent unencrypted.
func TestAdminTokenStaysEncrypted(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	cert, key := ca.Write(t, dir, 1)
	file := dir + "/ca.pem"
	certtest.WriteFile(t, file, ca.PEM)
	local, requests := plainServer(t)
	plain := strings.Replace(local, "127.0.0.1", "0.0.0.0", 1) // This reaches the same server, but is no loopback address.
	for name, c := range map[string]struct {
		vars map[string]string
		code int
	}{
		"a CA":                   {map[string]string{"TIDECTL_ADMIN_CA": file}, exitFailed},
		"a client certificate":   {map[string]string{"TIDECTL_ADMIN_CERT": cert, "TIDECTL_ADMIN_KEY": key}, exitFailed},
		"the node's certificate": {map[string]string{"TIDEWIRE_ADMIN_TLS_CERT": cert, "TIDEWIRE_ADMIN_TLS_KEY": key}, exitFailed},
		"another address":        {map[string]string{"TIDECTL_ADMIN": "https://" + plain + "," + plain}, exitFailed},
		"https on this machine":  {map[string]string{"TIDECTL_ADMIN": "https://" + local, "TIDECTL_ADMIN_CA": file}, exitFailed},
		"a contradiction":        {map[string]string{"TIDECTL_ADMIN": "HTTP://" + plain, "TIDECTL_ADMIN_CA": file}, exitUsage},
	} {
		vars := map[string]string{"TIDECTL_ADMIN": plain, "TIDECTL_ADMIN_TOKEN": "secret"}
		maps.Copy(vars, c.vars)
		for _, command := range []string{"status", "members", "revoke -subject ben", "explain /a/b", "seek a -to latest", "failover -to b2Rn7cVqS0GxJ4uLw9yZAQ"} {
			startCmd(t, vars, nil, strings.Fields(command)...).wait(t, c.code)
			if requests.Swap(0) > 0 {
				t.Errorf("%s: %s is not encrypted", name, command)
			}
		}
		o := bench.Options{Admin: strings.Split(vars["TIDECTL_ADMIN"], ",")}
		err := clusterBench(&o, &clientFlags{}, &kafkaFlags{}, env{get: func(name string) string { return vars[name] }})
		if err == nil && requireTLS(o.Admin, "") != nil {
			t.Errorf("%s: bench uses %s", name, o.Admin)
		}
	}
	for _, command := range []string{"revoke -subject ben", "status -ca " + file} {
		startCmd(t, map[string]string{"TIDECTL_ADMIN": plain, "TIDECTL_ADMIN_CA": file}, nil, strings.Fields(command)...).wait(t, exitFailed)
		if requests.Swap(0) > 0 {
			t.Errorf("%s is not encrypted without a token", command)
		}
	}
	// These have no secret, or send it only to a node on this machine.
	for _, vars := range []map[string]string{
		{"TIDECTL_ADMIN": "http://" + plain, "TIDECTL_ADMIN_CA": file},
		{"TIDECTL_ADMIN": plain, "TIDECTL_ADMIN_CA": file},
		{"TIDECTL_ADMIN": plain, "TIDECTL_ADMIN_CERT": cert, "TIDECTL_ADMIN_KEY": key},
		{"TIDECTL_ADMIN": "http://" + local, "TIDECTL_ADMIN_TOKEN": "secret", "TIDECTL_ADMIN_CA": file},
		{"TIDECTL_ADMIN": local, "TIDECTL_ADMIN_TOKEN": "secret", "TIDECTL_ADMIN_CA": file},
		{"TIDEWIRE_ADMIN_LISTEN": plain, "TIDEWIRE_ADMIN_TOKEN": "secret", "TIDECTL_ADMIN_CA": file},
	} {
		startCmd(t, vars, nil, "status").wait(t, exitOK)
	}
}

func TestChangeReachesALocalNodeWithoutTLS(t *testing.T) {
	file, got := t.TempDir()+"/ca.pem", make(chan string, 1)
	certtest.WriteFile(t, file, certtest.NewCA(t).PEM)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got <- r.Header.Get("Authorization") + string(body)
		http.Error(w, "no", http.StatusForbidden)
	}))
	defer s.Close()
	vars := map[string]string{"TIDECTL_ADMIN": s.Listener.Addr().String(), "TIDECTL_ADMIN_TOKEN": "secret", "TIDECTL_ADMIN_CA": file}
	startCmd(t, vars, nil, "revoke", "-subject", "ben").wait(t, exitFailed)
	if len(got) == 0 {
		t.Fatal("the node got no request")
	}
	if request := <-got; !strings.HasPrefix(request, "Bearer secret") || !strings.Contains(request, `"ben"`) {
		t.Errorf("the node got %q", request)
	}
}

func TestClientTokenStaysEncrypted(t *testing.T) {
	ca, file := certtest.NewCA(t), t.TempDir()+"/ca.pem"
	certtest.WriteFile(t, file, ca.PEM)
	plain, requests := plainServer(t)
	redirecting := httptest.NewUnstartedServer(http.RedirectHandler("http://"+plain+"/ws", http.StatusTemporaryRedirect))
	redirecting.TLS, redirecting.Config.ErrorLog = serverTLS(t, ca), log.New(io.Discard, "", 0)
	redirecting.StartTLS()
	defer redirecting.Close()
	for flags, code := range map[string]int{
		"-nodes " + plain + ",wss://" + plain:        exitFailed,
		"-nodes WS://" + plain + " -tls":             exitUsage,
		"-nodes " + redirecting.URL + " -ca " + file: exitFailed,
	} {
		startCmd(t, nil, nil, strings.Fields("pub /a 1 -token secret -timeout 500ms "+flags)...).wait(t, code)
		if requests.Swap(0) > 0 {
			t.Errorf("%s is not encrypted", flags)
		}
	}
}

// verify used to put ws:// before https://, and so sent the token to a host with the name https.
func TestLoadsTakeTheAddressesOfOtherCommands(t *testing.T) {
	for nodes, want := range map[string]struct {
		hosts  []string
		hasTLS bool
	}{
		"a:1,http://b/":           {[]string{"a:1", "b:80"}, false},
		"https://a,b:1":           {[]string{"a:443", "b:1"}, true},
		"wss://[::1]:1/live/ws,b": {[]string{"[::1]:1/live", "b:443"}, true},
	} {
		hosts, secure, err := (&clientFlags{nodes: nodes}).hosts()
		if err != nil || !slices.Equal(hosts, want.hosts) || (secure != nil) != want.hasTLS {
			t.Errorf("%s: %s, TLS %t: %v", nodes, hosts, secure != nil, err)
		}
	}
	if _, _, err := (&clientFlags{nodes: "https://a,http://b"}).hosts(); !errors.Is(err, errUsage) {
		t.Errorf("a mixed list: %v", err)
	}
}
