package bench

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// Only a refusal with retry_ms is retried, and on the same connection. A wrong answer must not pass for an overload.
func TestOpenLoadRetriesAsTheLibrariesDo(t *testing.T) {
	const refusal = `{"op":"error","code":"unavailable","retry_ms":1}`
	room := []string{`{"op":"subbed"}`}
	for n := range uint64(roomLast) {
		room = append(room, `{"op":"msg","subject":"/t/a","data":`+string(appendValue(nil, 1, roomRecords-roomLast+n, MinSize))+"}")
	}
	room = append(room, `{"op":"live"}`)
	for name, c := range map[string]struct {
		answers [][]string // Each sub gets the next of these.
		want    [3]int     // These are the rooms, the refusals and the incomplete rooms.
		isWrong bool
	}{
		"refused twice": {[][]string{{refusal}, {refusal}, room}, [3]int{1, 2, 0}, false},
		"limited":       {[][]string{{`{"op":"subbed","last_limited":"fetches"}`}}, [3]int{0, 0, 1}, false},
		"forbidden":     {[][]string{{`{"op":"error","code":"forbidden"}`}}, [3]int{}, true},
		"too few":       {[][]string{{room[0], `{"op":"live"}`}}, [3]int{}, true},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			conn, err := websocket.Accept(w, r, nil)
			if err != nil {
				return
			}
			defer conn.CloseNow()
			for _, frames := range c.answers {
				_, _, _ = conn.Read(t.Context()) // The client notices any failure.
				for _, frame := range frames {
					_ = conn.Write(t.Context(), websocket.MessageText, []byte(frame))
				}
			}
			_, _, _ = conn.Read(t.Context()) // The client closes first.
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		l := openLoad{phones: &phones{addr: strings.TrimPrefix(node.URL, "http://"), topic: &wakeTopic{producer: &producer{topic: "t"}, rooms: []string{"a"}}}}
		err := l.openRoom(ctx)
		if got := [3]int{l.opened, l.refusals, l.incomplete}; got != c.want || (err != nil) != c.isWrong || l.lost > 0 {
			t.Errorf("%s: %v, %d lost connections, %v", name, got, l.lost, err)
		}
		cancel()
		node.Close()
	}
}
