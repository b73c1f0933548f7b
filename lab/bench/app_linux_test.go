package bench

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// A server sends an app prepared frames. The app is back only if they are complete and right.
func TestAppChecksWhatItGets(t *testing.T) {
	t.Parallel()
	const number, awaitRetry = 7, "the server waits for the second op again"
	topics := appTopics{"lists", "inbox", "presence"}
	ops := topics.newApp(number).ops
	msg := func(op, client, n int) string {
		return fmt.Sprintf(`{"op":"msg","subject":%q,"data":%s}`, ops[op].records[n], appendAppValue(nil, client, n))
	}
	answers := func(op int) (frames []string) {
		for n := range ops[op].records {
			frames = append(frames, msg(op, number, n))
		}
		return append(frames, fmt.Sprintf(`{"op":"live","subject":%q}`, ops[op].subject))
	}
	list, inbox, held := answers(0), answers(1), []string{`{"op":"held","id":3}`}
	refusal := []string{`{"op":"error","id":2,"code":"unavailable","retry_ms":1}`, awaitRetry}
	for name, test := range map[string]struct {
		frames  []string
		refused int64
		want    string // a part of the error
	}{
		"all is right":         {frames: slices.Concat(list[3:5], held, inbox, list[:3], list[5:])},
		"an op is retried":     {frames: slices.Concat(list, held, refusal, inbox), refused: 1},
		"a row is missing":     {frames: list[1:], want: "9 of 10"},
		"a row comes twice":    {frames: slices.Concat(list[:1], list), want: "twice"},
		"a record is skipped":  {frames: inbox[1:], want: "out of order"},
		"another user's value": {frames: []string{msg(0, number+1, 0)}, want: "wrong record"},
		"the hold is denied":   {frames: slices.Concat(list, inbox, []string{`{"op":"error","id":3,"code":"forbidden"}`}), want: "forbidden"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				ws, err := websocket.Accept(w, r, nil)
				if err != nil {
					return
				}
				defer func() { _ = ws.CloseNow() }()
				for range ops {
					_, _, _ = ws.Read(ctx)
				}
				for _, frame := range test.frames {
					if frame != awaitRetry {
						_ = ws.Write(ctx, websocket.MessageText, []byte(frame))
					} else if _, op, _ := ws.Read(ctx); !strings.Contains(string(op), `"id":2`) {
						t.Errorf("it retried %s", op)
					}
				}
				_, _, _ = ws.Read(ctx)
			}))
			defer server.Close()
			load, err := newLoad(1)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = load.Close() }()
			host := server.Listener.Addr().String()
			err = load.open(ctx, []client{{addr: netip.MustParseAddrPort(host), host: host, path: "/ws", app: topics.newApp(number)}})
			if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
			if got := load.collect().count.refused; got != test.refused {
				t.Errorf("%d ops were refused", got)
			}
		})
	}
}
