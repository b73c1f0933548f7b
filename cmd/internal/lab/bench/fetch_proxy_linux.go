package bench

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/mono"
)

// maxInspected is how much of a frame the proxy looks at. Metadata has the brokers' addresses at its start.
const maxInspected = 8 << 10

// A fetchProxy stands between nodes and brokers without TLS. It counts fetches, and delays each of them. It puts its
// own addresses into the brokers' responses, or else the nodes would bypass it after the first metadata.
type fetchProxy struct {
	delay   atomic.Int64 // The unit is nanoseconds.
	fetches atomic.Int64

	addrs    []string
	replaced [][2][]byte // Each pair has a broker's address and the proxy's, as Kafka's protocol encodes them.
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

func startFetchProxy(brokers []string) (*fetchProxy, error) {
	ctx, cancel := context.WithCancel(context.Background())
	p := &fetchProxy{cancel: cancel}
	var listeners []net.Listener
	for _, broker := range brokers {
		port, isLocal := strings.CutPrefix(broker, "127.0.0.1:")
		theirs, err := strconv.ParseUint(port, 10, 16)
		if !isLocal || err != nil { // Another host's name would change the length of a response.
			cancel()
			return nil, fmt.Errorf("the proxy that delays fetches needs brokers on 127.0.0.1, not %s", broker)
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			cancel()
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = l.Close() })
		encode := func(port int) []byte { return binary.BigEndian.AppendUint32([]byte("127.0.0.1"), uint32(port)) }
		p.replaced = append(p.replaced, [2][]byte{encode(int(theirs)), encode(l.Addr().(*net.TCPAddr).Port)})
		p.addrs, listeners = append(p.addrs, l.Addr().String()), append(listeners, l)
	}
	for i, l := range listeners {
		p.running.Go(func() {
			for node, err := l.Accept(); err == nil; node, err = l.Accept() {
				p.running.Go(func() { p.serve(ctx, node, brokers[i]) })
			}
		})
	}
	return p, nil
}

// brokers returns the proxy's addresses, with commas.
func (p *fetchProxy) brokers() string { return strings.Join(p.addrs, ",") }

func (p *fetchProxy) close() {
	p.cancel()
	p.running.Wait()
}

func (p *fetchProxy) serve(ctx context.Context, node net.Conn, addr string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = node.Close() })
	broker, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = broker.Close() })
	p.running.Go(func() {
		defer cancel()
		relayFrames(broker, node, func(request []byte) {
			if len(request) >= 2 && kmsg.Key(binary.BigEndian.Uint16(request)) == kmsg.Fetch {
				p.fetches.Add(1)
				_ = mono.Sleep(ctx, time.Duration(p.delay.Load()))
			}
		})
	})
	relayFrames(node, broker, func(response []byte) {
		for _, pair := range p.replaced {
			copy(response, bytes.ReplaceAll(response, pair[0], pair[1]))
		}
	})
}

// relayFrames copies Kafka's frames until a connection fails. inspect may change the start of each before it is sent.
func relayFrames(to, from net.Conn, inspect func(frame []byte)) {
	const head = 4
	buffer := make([]byte, head+maxInspected)
	for {
		_, err := io.ReadFull(from, buffer[:head])
		size := int64(binary.BigEndian.Uint32(buffer))
		start := buffer[:head+min(size, maxInspected)]
		if err == nil {
			_, err = io.ReadFull(from, start[head:])
		}
		if err != nil {
			return
		}
		inspect(start[head:])
		_, err = to.Write(start)
		if err == nil && size > maxInspected {
			_, err = io.CopyN(to, from, size-maxInspected)
		}
		if err != nil {
			return
		}
	}
}
