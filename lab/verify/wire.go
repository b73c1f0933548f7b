package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/httpclient"
)

// frame is any op from a node.
type frame struct {
	Op          string                     `json:"op"`
	ID          int64                      `json:"id"`
	Node        string                     `json:"node"`
	HeartbeatMS int64                      `json:"heartbeat_ms"`
	Subject     string                     `json:"subject"`
	Pos         []uint64                   `json:"pos"`
	Prev        []uint64                   `json:"prev"`
	TS          int64                      `json:"ts"`
	Data        json.RawMessage            `json:"data"`
	Text        *string                    `json:"text"`
	B64         *[]byte                    `json:"b64"`
	Null        bool                       `json:"null"`
	Headers     map[string]json.RawMessage `json:"headers"`
	At          [][]uint64                 `json:"at"`
	Recovered   *bool                      `json:"recovered"`
	State       bool                       `json:"state"`
	Gap         string                     `json:"gap"`
	Lost        []struct {
		Partition int32    `json:"partition"`
		From      []uint64 `json:"from"`
		To        []uint64 `json:"to"`
	} `json:"lost"`
	Reason    string `json:"reason"`
	Code      string `json:"code"`
	Message   string `json:"message"`
	RetryMS   int64  `json:"retry_ms"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Duplicate bool   `json:"duplicate"`
}

// place parses [partition, epoch, seqno].
func place(v []uint64) (Place, bool) {
	if len(v) != 3 || v[0] > 1<<31-1 {
		return Place{}, false
	}
	return Place{int32(v[0]), Pos{v[1], v[2]}}, true
}

// pair parses [epoch, seqno].
func pair(v []uint64) (Pos, bool) {
	if len(v) != 2 {
		return Pos{}, false
	}
	return Pos{v[0], v[1]}, true
}

func places(v [][]uint64) ([]Place, bool) {
	var list []Place
	for _, p := range v {
		at, ok := place(p)
		if !ok {
			return nil, false
		}
		list = append(list, at)
	}
	return list, true
}

// wire is a connection to a node.
type wire struct {
	c    *websocket.Conn
	node string
	// silence is how long nothing may arrive before the connection counts as broken.
	silence time.Duration
}

const (
	dialTimeout       = 3 * time.Second
	maxFrame          = 64 << 20
	writeTimeout      = 10 * time.Second
	minSilenceTimeout = 2 * time.Second
)

// dial connects to a node and reads its welcome. pace, if not nil, makes the connection read
// slowly.
func (o *Options) dial(ctx context.Context, addr string, pace *throttle) (*wire, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: o.TLS, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := o.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if pace != nil {
			c = pace.wrap(c)
		}
		return noEOFConn{c}, nil
	}}
	options := &websocket.DialOptions{Subprotocols: []string{"tidewire.v1.json"}, HTTPClient: &http.Client{Transport: transport, CheckRedirect: httpclient.NoDowngrades}, HTTPHeader: http.Header{}}
	if o.Token != "" {
		options.HTTPHeader.Set("Authorization", "Bearer "+o.Token)
	}
	c, _, err := websocket.Dial(ctx, o.url(addr), options)
	if err != nil {
		return nil, err
	}
	c.SetReadLimit(maxFrame)
	w := &wire{c: c, silence: time.Minute}
	f, err := w.next(ctx)
	if err == nil && f.Op != "welcome" {
		err = fmt.Errorf("the first op is %q, not welcome", f.Op)
	}
	if err != nil {
		w.close()
		return nil, err
	}
	w.node = f.Node
	if f.HeartbeatMS > 0 {
		w.silence = max(2*time.Duration(f.HeartbeatMS)*time.Millisecond, minSilenceTimeout)
	}
	return w, nil
}

// noEOFConn reports the end of a connection as errEnded. coder/websocket may take io.EOF within a frame
// for the end of its message, and the last bytes of a killed node would count as a frame that is wrong.
type noEOFConn struct{ net.Conn }

var errEnded = errors.New("the connection has ended")

func (c noEOFConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if errors.Is(err, io.EOF) {
		err = errEnded
	}
	return n, err
}

// errFrame is the error for a frame that cannot be parsed.
type errFrame struct{ err error }

func (e *errFrame) Error() string { return "not a frame of the protocol: " + e.err.Error() }

// next returns the next op that is not a heartbeat or a notice of staleness. After an error the connection is unusable.
func (w *wire) next(ctx context.Context) (*frame, error) {
	for {
		rctx, cancel := context.WithTimeout(ctx, w.silence)
		_, b, err := w.c.Read(rctx)
		cancel()
		if err != nil {
			return nil, err
		}
		f := &frame{}
		if err := json.Unmarshal(b, f); err != nil {
			return nil, &errFrame{fmt.Errorf("%w: %.200q", err, b)}
		}
		if f.Op != "hb" && f.Op != "stale" && f.Op != "fresh" {
			return f, nil
		}
	}
}

func (w *wire) send(ctx context.Context, op any) error {
	b, err := json.Marshal(op)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	return w.c.Write(ctx, websocket.MessageText, b)
}

// close ends the connection without a close frame. Any goroutine may call it, also more than once.
func (w *wire) close() { _ = w.c.CloseNow() }

// throttle is the speed of a slow reader. It can be changed at any time.
type throttle struct{ rate atomic.Int64 } // bytes per second; 0: as fast as possible

func (t *throttle) wrap(c net.Conn) net.Conn {
	buffer(c, 4<<10)
	return &slowConn{Conn: c, pace: t, closed: make(chan struct{})}
}

// buffer sets how many bytes the system reads ahead. It is small, so that the node soon notices a
// slow reader. If it cannot be set, the node notices later.
func buffer(c net.Conn, bytes int) {
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetReadBuffer(bytes)
	}
}

// fastBuffer is the size of the receive buffer of a reader that is no longer slow.
const fastBuffer = 1 << 20

type slowConn struct {
	net.Conn
	lifted bool // no longer slow; only the reader uses it
	pace   *throttle
	closed chan struct{}
	once   sync.Once
}

func (c *slowConn) Read(b []byte) (int, error) {
	rate := c.pace.rate.Load()
	if rate <= 0 {
		if !c.lifted {
			c.lifted = true
			buffer(c.Conn, fastBuffer)
			raiseWindowClamp(c.Conn, fastBuffer)
		}
		return c.Conn.Read(b)
	}
	n, err := c.Conn.Read(b[:min(len(b), max(1, int(rate)/20))])
	timer := time.NewTimer(time.Duration(n) * time.Second / time.Duration(rate))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.closed:
	}
	return n, err
}

func (c *slowConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
