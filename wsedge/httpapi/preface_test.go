package httpapi

import (
	"net/http"
	"regexp"
	"testing"

	"github.com/tidewire/tidewire/wsedge/protocol/sse"
)

func TestOnlyAnEventSourceGetsAnEmptyEvent(t *testing.T) {
	const safari = "Mozilla/5.0 AppleWebKit/605.1.15"
	for _, c := range []struct {
		header           http.Header
		preface, refusal string
	}{
		{http.Header{"User-Agent": {safari}, "Cache-Control": {"no-cache"}}, "event: \n\n", "event: \nevent: \n\n"},
		{http.Header{"User-Agent": {"my app"}, "Sec-Fetch-Dest": {"empty"}, "Pragma": {"no-cache"}}, "event: \n\n", "event: \nevent: \n\n"},
		{http.Header{"User-Agent": {safari}}, "", ""},
		{http.Header{"User-Agent": {"python-requests/2"}, "Cache-Control": {"no-cache"}}, "", ""},
	} {
		for want, lines := range map[string][]byte{
			"retry: \\d+\n" + c.preface:                     sse.Preface(),
			c.refusal + "event: bye\ndata: 1\nretry: 5\n\n": sse.Refusal([]byte("1"), 5, ""),
		} {
			_, got := new(Answer).beginStream(&http.Request{Header: c.header}, lines)
			if !regexp.MustCompile("\r\n\r\n" + want + "$").Match(got) {
				t.Errorf("%v: got %q, want %q", c.header, got, want)
			}
		}
	}
}
