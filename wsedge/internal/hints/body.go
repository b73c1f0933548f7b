package hints

import (
	"bytes"
	"regexp"
	"strings"

	"github.com/tidewire/tidewire/internal/jsontext"
)

var (
	formStart = regexp.MustCompile(`^[\w.%-]+=[^=]`)
	// envelopeStart matches how a pub of the WebSocket, and a request to a Kafka REST proxy, begin.
	envelopeStart = regexp.MustCompile(`^\{\s*("op"\s*:\s*"pub"|"records"\s*:\s*\[\s*\{\s*"(key|value)"|` +
		`"(subject|topic|channel|key)"\s*:\s*("[^"]*"|\d+)\s*,\s*"(data|value|payload)"\s*:|"(data|value)"\s*:\s*\{)`)
)

// examinedBytes is how much of a body is compared with these patterns.
const examinedBytes = 256

// Body explains the body of a publish over HTTP that is probably not the value which its sender meant.
func Body(contentType string, body []byte) string {
	const silence = " If it is meant so, send it as application/octet-stream."
	start := body[:min(len(body), examinedBytes)]
	switch {
	case strings.HasPrefix(contentType, "application/octet-stream"):
		return ""
	case len(body) == 0:
		return "The body is empty, so the record has an empty value, which does not delete its key: send the value as the body, or delete with a pub without a value on a WebSocket." + silence
	case strings.HasPrefix(contentType, "multipart/"), strings.HasPrefix(contentType, "application/x-www-form-urlencoded") && formStart.Match(start):
		return `The body is a form, and became the value as it is: send JSON, with curl -d '{"a":1}' or with json= in Python.` + silence
	case looksLikeJSON(contentType, body) && !jsontext.Valid(bytes.TrimPrefix(body, []byte("\ufeff"))):
		return "The body is not valid JSON, so subscribers get it as text: encode it with JSON.stringify or json.dumps, and check the quotes of your shell." + silence
	case envelopeStart.Match(start):
		return "The body looks like an envelope, and all of it became the value: send only the value, and put the key into ?subject=/topic/key." + silence
	}
	return Data(body)
}

// Data explains a JSON value that is probably not what its sender meant.
func Data(value []byte) string {
	switch {
	case string(value) == "null":
		return "The value is JSON's null, which does not delete the key: to delete it, send a pub without data on a WebSocket."
	case bytes.HasPrefix(value, []byte(`"{\"`)), bytes.HasPrefix(value, []byte(`"[{\"`)):
		return "The value was encoded as JSON twice, so subscribers get a string: leave out one JSON.stringify or json.dumps."
	}
	return ""
}

func looksLikeJSON(contentType string, body []byte) bool {
	return strings.HasPrefix(contentType, "application/json") || body[0] == '{' || bytes.HasPrefix(body, []byte("'{")) || string(body) == "[object Object]"
}
