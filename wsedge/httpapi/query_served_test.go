package httpapi_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// Some proxies clean paths, and so change keys such as a//b. A subject in the query is safe from
// that, and gets the same answers as in the path.
func TestSubjectInTheQuery(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	var got bridge.PublishRequest
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		got = r
		return bridge.PublishResult{}, nil
	}
	for _, key := range []string{"k", "a//b", "../x/./y", "", "a b+c&d=e;f#g?h", "é/", "/"} {
		e.Node.Put("one", 0, []byte(key), []byte(`"`+key+`"`))
		query := "?" + url.Values{"subject": {"/one/" + key}}.Encode()
		for _, path := range []string{"/publish", "/publish/"} {
			if resp, b := e.Request("POST", path+query, strings.NewReader("x")); resp.StatusCode != 200 || string(got.Key) != key || got.Key == nil {
				t.Errorf("%s%s: %d %s, published to %q", path, query, resp.StatusCode, b, got.Key)
			}
		}
		if resp, b := e.Request("GET", "/history"+query+"&limit=1", nil); resp.StatusCode != 200 || strings.Count(string(b), `"data":"`+key+`"`) != 1 {
			t.Errorf("%s: %d %s", query, resp.StatusCode, b)
		}
	}
	if resp, b := e.Request("POST", "/publish?subject=/one", strings.NewReader("x")); resp.StatusCode != 200 || got.Key != nil {
		t.Errorf("a null key: %d %s, published to %q", resp.StatusCode, b, got.Key)
	}
	if resp, b := e.Request("POST", "/publish/one/k?subject=/one/k", strings.NewReader("x")); resp.StatusCode != 200 || string(got.Key) != "k" {
		t.Errorf("the same twice: %d %s", resp.StatusCode, b)
	}
	got = bridge.PublishRequest{}
	for path, code := range map[string]string{
		"/publish": "bad_subject", "/publish/": "bad_subject", "/publish?subject=": "bad_subject", "/publish?subject=/one/*": "bad_subject", "/publish?subject=one": "bad_subject",
		"/publish/one/a/b?subject=/one/a//b": "bad_request", "/publish?subject=/one/a&subject=/one/b": "bad_request", "/publish?subject=%zz": "bad_request",
	} {
		resp, b := e.Request("POST", path, strings.NewReader("x"))
		e.Refusal(path, resp, b, 400, code)
	}
	if got.Topic != "" {
		t.Errorf("published %+v", got)
	}
}

// A polyfill of EventSource that cannot set headers adds the id of the last event to the URL.
func TestLastEventIDAsAParameter(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	put := func(v string) { e.Node.Put("one", 0, []byte("k"), []byte(v)) }
	s := e.Source("", "subject", "/one/k")
	s.Want("subbed")
	s.Want("live")
	old := s.LastID
	put("1")
	s.Want("msg")
	last := s.LastID
	s.Conn.Close()
	put("2")
	for _, name := range []string{"lastEventId", "last-event-id", "Last-Event-ID", "last_event_id", "lastEventID", "resume"} {
		with := []string{"subject", "/one/k", name, last}
		if name != "resume" {
			with = append(with, "resume", old) // the page's URL had an older position
		}
		s := e.Source("", with...)
		if s.Want("subbed"); s.Want("msg").Pos[2] != 2 {
			t.Errorf("%s: does not continue after the last event", name)
		}
		s.Conn.Close()
	}
	// If the page's own URL has an id, a polyfill adds a newer one after it. The last one counts.
	if s := e.Source("", "subject", "/one/k", "lastEventId", old, "lastEventId", last); s.Status != 200 || s.Want("subbed").Recovered == nil || s.Want("msg").Pos[2] != 2 {
		t.Errorf("an older id in front: %d", s.Status)
	}
	for _, none := range []string{"", "null", "undefined"} {
		if s := e.Source("", "subject", "/one/k", "lastEventId", none); s.Status != 200 || s.Want("subbed").Recovered != nil {
			t.Errorf("%q: %d", none, s.Status)
		}
	}
	if s := e.Source("", "subject", "/one/k", "lastEventId", last[:len(last)-1]); s.Status != 400 {
		t.Errorf("an id that was cut short: %d", s.Status)
	}
}

// A parameter that looks like a misspelt one of ours is logged. One that pages add to avoid caches
// is not.
func TestMisspeltParametersAreLogged(t *testing.T) {
	var log printed.Text
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Logger = zerolog.New(&log) })
	for _, q := range []string{"_=1", "limits=3", "limits=3"} {
		if resp, b := e.Request("GET", "/history?subject=/one/k&"+q, nil); resp.StatusCode != 200 {
			t.Errorf("%s: %d %s", q, resp.StatusCode, b)
		}
	}
	if log.Count(`"parameter":"limits","meant":"limit"`) != 1 || log.Count("parameter") != 1 {
		t.Error(&log)
	}
}
