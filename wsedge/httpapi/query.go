package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file reads a request's URL. The subject is in ?subject=, which proxies do not change, or in
// the path. In a path, many proxies turn a//b into a/b and resolve dots, so that the record would
// get another key.

// queryOf reads the query. Unknown parameters are accepted, because people add some to bypass
// caches. But one that looks like a misspelt known parameter is logged, because it has no effect.
// Equal values of a parameter count once: a page may make its URL from a list with duplicates, such
// as a user's shares.
func (a *API) queryOf(r *http.Request, known ...string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, protocol.BadRequest("cannot parse the query: write % as %25, + as %2B and ; as %3B")
	}
	for name, values := range q {
		q[name] = unique(values)
		if meant := suggestion(name, known); meant != "" {
			a.misspelled.Warn(&a.Log).Str("parameter", shorten(name)).Str("meant", meant).Str("path", shorten(r.URL.Path)).
				Msg("ignored an unknown parameter of a request")
		}
	}
	return q, nil
}

// unique returns the values without duplicates, in their order.
func unique(values []string) []string {
	if len(values) < 2 {
		return values
	}
	seen := make(map[string]bool, len(values))
	return slices.DeleteFunc(values, func(v string) bool {
		again := seen[v]
		seen[v] = true
		return again
	})
}

// suggestion returns the known parameter that an unknown one resembles, or "".
func suggestion(name string, known []string) string {
	meant := ""
	for _, k := range known {
		if name == k || k == "resume" && isLastEvent(name) {
			return ""
		}
		if most := min(2, len(k)/3); meant == "" && typo.Near(normalize(name), normalize(k), most) {
			meant = k
		}
	}
	return meant
}

// normalize returns a name in lower case, without separators.
func normalize(name string) string { return strings.ToLower(separators.Replace(name)) }

var separators = strings.NewReplacer("_", "", "-", "") // made once: it has a table of 6 KB

// isLastEvent reports whether a parameter is a Last-Event-ID. A polyfill of EventSource that cannot
// set headers sends it that way.
func isLastEvent(name string) bool { return normalize(name) == "lasteventid" }

// lastEvent returns the token from which a stream resumes, or "" for a new stream. A client
// reconnects with its first URL, so a header or parameter that was added to it is newer than the
// URL's resume.
func lastEvent(r *http.Request, q url.Values) (string, error) {
	var added []string
	for name, values := range q {
		if isLastEvent(name) {
			added = append(added, values[len(values)-1]) // a polyfill adds its own after the page's
		}
	}
	if len(added) > 1 {
		return "", protocol.BadRequest("the id of the last event occurs twice: send only one parameter with it")
	}
	for _, word := range append(append([]string{r.Header.Get("Last-Event-ID")}, added...), q.Get("resume")) {
		switch word {
		case "", "null", "undefined": // JavaScript's text for a missing value
		default:
			return word, nil
		}
	}
	return "", nil
}

// subjectOf returns the subject of a request, and its text. path is the API's. raw is
// what follows it in the URL, still escaped: the text is unescaped exactly once.
func subjectOf(path, raw string, q url.Values) (subject protocol.Subject, text string, err error) {
	switch asked := q["subject"]; {
	case len(asked) > 1:
		return subject, "", protocol.BadRequest("subject occurs twice: " + path + " takes one subject")
	case len(asked) == 1:
		text = asked[0]
		if inPath, err := url.PathUnescape(raw); raw != "" && raw != "/" && (err != nil || inPath != text) {
			return subject, "", protocol.BadRequest("the path and ?subject= name different subjects: use only one of them")
		}
	case (raw == "" || raw == "/") && path == pathPublish:
		return subject, "", protocol.BadSubject("subject is missing: /publish?subject=/topic/key, with only the value as the body")
	case raw == "" || raw == "/":
		return subject, "", protocol.BadSubject("subject is missing: " + path + "?subject=/topic/key")
	default:
		if text, err = url.PathUnescape(raw); err != nil {
			return subject, "", protocol.BadSubject("cannot parse the path: write a % of a subject as %25")
		}
	}
	subject, err = protocol.ParseSubject(text)
	return subject, text, err
}
