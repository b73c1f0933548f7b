package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file explains the parameters of a URL that have no effect.

// streamParameters are those of /sse and /ws.
var streamParameters = []string{"subject", "history", "since", "last", "state", "limit", "order", "filter", "left", "conflate_ms", "resume"}

// cacheBusters are the parameters that pages and libraries add on purpose, to bypass caches.
var cacheBusters = []string{"_", "_t", "t", "ts", "r", "v", "cb", "rnd", "rand", "random", "nocache", "cachebust", "timestamp"}

// maxUnknown is how many unknown parameters of a request are explained.
const maxUnknown = 4

// unknownParameters returns the first names of a query that have no effect, in alphabetical order.
func unknownParameters(q url.Values, known []string) (names []string) {
	for name := range q {
		if !slices.Contains(known, name) && !slices.Contains(cacheBusters, name) && (!isLastEvent(name) || !slices.Contains(known, "resume")) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names[:min(len(names), maxUnknown)]
}

// parameterWarnings never repeats a value, which may be a token.
func parameterWarnings(q url.Values, known []string) (warnings protocol.Warnings) {
	for _, name := range unknownParameters(q, known) {
		warnings.Add(ignored(name, insteadOfParameter(name, known)))
	}
	for _, example := range [...]string{"state=true", "left=true", "history=10", "last=10"} {
		name, _, _ := strings.Cut(example, "=")
		if q.Has(name) && q.Get(name) == "" && slices.Contains(known, name) {
			warnings.Add(ignored(name, "give it a value, as in "+example))
		}
	}
	return warnings
}

// ignored is empty if there is nothing to write instead: such a parameter may be meant for a proxy.
func ignored(name, instead string) string {
	if instead == "" {
		return ""
	}
	return "The parameter " + hints.Quote(name) + " is ignored: " + instead + "."
}

func insteadOfParameter(name string, known []string) string {
	instead := hints.Instead(name, known)
	if instead != "" {
		return instead
	}
	if slices.Contains(known, "filter") {
		return "this request takes " + strings.Join(known, ", ") + ". To select by fields, write filter=a=1,b=2"
	}
	switch hints.Meant(name, "data", "text", "b64", "mid", "headers") {
	case "data", "text", "b64":
		return "send the value as the body"
	case "mid":
		return "send the message id in the header Idempotency-Key"
	case "headers":
		return "send each record header as Tidewire-Header-NAME"
	}
	return ""
}

// reviewBody adds warnings about what a publish writes. It refuses to replace a row by an empty value if the real value
// may be in the URL.
func reviewBody(r *http.Request, op *protocol.Op, unknown []string) error {
	if len(op.Value) == 0 && len(unknown) > 0 {
		return op.Warnings.Explain(protocol.BadRequest("nothing was written, because the body is empty and the URL has the unknown parameter " + hints.Quote(unknown[0]) +
			": send the value as the body, or remove the parameter to write an empty value. Only a WebSocket can delete a key"))
	}
	op.Warnings.Add(hints.Written(&op.Subject))
	op.Warnings.Add(hints.Body(r.Header.Get("Content-Type"), op.Value))
	return nil
}

// methodAdvice continues the error for a method that a path does not allow.
func methodAdvice(method, path string) string {
	switch {
	case method == http.MethodDelete:
		return `: to delete a key, send {"op":"pub","subject":"/topic/key"} on a WebSocket at /ws`
	case path == pathPublish:
		return ", with the value as the body"
	}
	return ", with the parameters in the URL (curl: -G); to write a record, use POST /publish?subject=/topic/key"
}
