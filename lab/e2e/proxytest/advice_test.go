package proxytest

import (
	"encoding/json"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// advice matches the part of an error that says what users of nginx should write. A remark may
// follow.
var advice = regexp.MustCompile(`\(nginx: ([^,)]*)[^)]*\)`)

// A node is behind nginx, with the site that Debian installs. If its owner makes the changes that
// each error names, a page can connect in the end.
func TestAnswersLeadThroughNginx(t *testing.T) {
	t.Parallel()
	p := findProxies(t)
	c := startCluster(t, 1)
	for name, settings := range map[string][]string{
		"proxy_pass alone":  nil,
		"with proxy_params": {"proxy_set_header Host $host", "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for"},
	} {
		for step := 0; ; step++ {
			addr := freeAddr(t)
			p.startNginx(t, addr, httpOf("server { listen "+addr+"; location / { proxy_pass http://"+c.nodes[0].Client+"; "+strings.Join(append(settings, ""), "; ")+"} }\n"))
			status, message := asPage(t, addr)
			if status == http.StatusSwitchingProtocols {
				t.Logf("%s: connected after %d answers", name, step)
				break
			}
			said := advice.FindStringSubmatch(message)
			if said == nil || step == 3 {
				t.Fatalf("%s, %q: %d %s", name, settings, status, message)
			}
			for line := range strings.SplitSeq(said[1], "; ") {
				words := strings.Fields(line)
				same := strings.Join(words[:len(words)-1], " ") + " " // all but the value
				settings = append(slices.DeleteFunc(settings, func(s string) bool { return strings.HasPrefix(s, same) }), line)
			}
		}
	}
}

// asPage opens a WebSocket at addr, as a page of live.example.com does.
func asPage(t *testing.T, addr string) (status int, message string) {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/ws", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "live.example.com:" + port
	for name, value := range map[string]string{
		"Origin": "http://" + req.Host, "Connection": "Upgrade", "Upgrade": "websocket",
		"Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
	} {
		req.Header.Set(name, value)
	}
	client := http.Client{Timeout: waitTime, Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode == http.StatusSwitchingProtocols {
		return res.StatusCode, ""
	}
	var answer struct{ Message string }
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil {
		t.Fatalf("%s: %v", res.Status, err)
	}
	return res.StatusCode, answer.Message
}
