package phonetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// An earlierRequest is a GET /history that waits for its lines `asked` and `answers`.
type earlierRequest struct {
	query  object
	answer chan object
}

var earlierHeaders = map[string]string{
	"before": "Tidewire-Before", "more": "Tidewire-More", "limited": "Tidewire-Last-Limited", "warning": "Tidewire-Warning",
}

func (n *scriptedNode) serveEarlier(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	query := object{"token": strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")}
	for name, values := range r.URL.Query() {
		var value any
		if json.Unmarshal([]byte(values[0]), &value) != nil {
			value = values[0]
		}
		query[name] = value
	}
	request := earlierRequest{query, make(chan object, 1)}
	select {
	case n.earlier <- request:
	case <-ctx.Done():
	}
	select {
	case answer := <-request.answer:
		writeEarlier(w, answer)
	case <-ctx.Done():
	}
}

// writeEarlier ignores failures, because later lines say whether the answer has arrived.
func writeEarlier(w http.ResponseWriter, answer object) {
	if status, ok := answer["status"].(float64); ok {
		w.WriteHeader(int(status))
		if refusal, ok := answer["error"].(object); ok {
			_, _ = fmt.Fprint(w, `{"op":"error",`+text(refusal)[1:])
		}
		return
	}
	for field, header := range earlierHeaders {
		if value, ok := answer[field].(string); ok {
			w.Header().Set(header, value)
		} else if answer[field] != nil {
			w.Header().Set(header, text(answer[field]))
		}
	}
	_, _ = fmt.Fprint(w, text(answer["records"]))
}
