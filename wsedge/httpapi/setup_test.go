package httpapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// If a request is refused because a proxy or the node is configured wrongly, the answer and the log
// say what to do, and it is counted.
func TestSetupRefusalsAreLogged(t *testing.T) {
	var log printed.Text
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Logger = zerolog.New(&log) })
	upgrade := "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
	for _, c := range []struct {
		what, request, reason, remedy string
		status                        int
	}{
		{"another Host", "GET /ws HTTP/1.1\r\nHost: tidewire_upstream\r\nOrigin: https://live.example.com\r\n" + upgrade, "origin", "TIDEWIRE_ALLOWED_ORIGINS", 403},
		{"a stream of another page", "GET /sse?subject=/one HTTP/1.1\r\nHost: live.example.com\r\nOrigin: https://app.example.com\r\n", "origin", "proxy_set_header Host", 403},
		{"no Upgrade", "GET /ws HTTP/1.1\r\nHost: live.example.com\r\nOrigin: https://live.example.com\r\nConnection: close\r\n", "upgrade", "proxy_set_header Upgrade", 426},
		{"HTTP/1.0", "GET /ws HTTP/1.0\r\nHost: live.example.com\r\nOrigin: https://live.example.com\r\n" + upgrade, "upgrade", "proxy_http_version 1.1", 426},
		{"two Hosts", "GET /ws HTTP/1.1\r\nHost: live.example.com\r\nHost: live.example.com:8443\r\n" + upgrade, "host", "proxy_params", 400},
	} {
		before := e.Metric("tidewire_setup_refusals_total", c.reason)
		s := e.SourceRaw(c.request+"\r\n", 0)
		if m := s.Refusal(); s.Status != c.status || !strings.Contains(m.Message, c.remedy) {
			t.Errorf("%s: %d %s", c.what, s.Status, m.Message)
		}
		if now := e.Metric("tidewire_setup_refusals_total", c.reason); now != before+1 {
			t.Errorf("%s: counted %v, before %v", c.what, now, before)
		}
		if log.Count(c.remedy) != 1 { // each reason is logged at most once a minute
			t.Errorf("%s: %d lines in the log", c.what, log.Count(c.remedy))
		}
	}
	if log.Count(`"host":"tidewire_upstream"`) != 1 || log.Count(`"origin":"https://live.example.com"`) != 2 {
		t.Error(fmt.Sprint("the log does not say which page and host: ", &log))
	}
}

// The origin null cannot be listed in TIDEWIRE_ALLOWED_ORIGINS, so the answer must not advise that.
func TestPageFromAFileIsToldToUseHTTP(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	s := e.SourceRaw("GET /sse?subject=/one HTTP/1.1\r\nHost: localhost\r\nOrigin: null\r\n\r\n", 0)
	if m := s.Refusal().Message; s.Status != 403 || !strings.Contains(m, "serve the page over HTTP") || strings.Contains(m, "ALLOWED_ORIGINS") {
		t.Errorf("%d %s", s.Status, m)
	}
}
