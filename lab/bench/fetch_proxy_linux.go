package bench

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// maxInspected is how much of a frame the proxy looks at. Metadata has the brokers' addresses at its start.
	maxInspected = 8 << 10
	// relayBuffer lets a response with a few batches pass in one write.
	relayBuffer = 64 << 10
)

// A fetchProxy stands between nodes and brokers. It delays requests, and counts. It puts its own addresses into the
// brokers' responses, or else the nodes would bypass it after the first metadata.
type fetchProxy struct {
	kafkaLink
	tls *tls.Config // The proxy decrypts and encrypts again with it, so that it can count. It is nil without TLS.

	fetches, responseBytes, connections atomic.Int64
	slots                               chan struct{} // It has an element for each fetch that is being delayed, if fetchSlots limits them.

	addrs    []string
	replaced [][2][]byte // Each pair has a broker's address and the proxy's, as Kafka's protocol encodes them.
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

func startFetchProxy(brokers []string, link kafkaLink, secure *tls.Config) (*fetchProxy, error) {
	ctx, cancel := context.WithCancel(context.Background())
	p := &fetchProxy{kafkaLink: link, tls: secure, cancel: cancel, slots: make(chan struct{}, link.fetchSlots)}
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

func (p *fetchProxy) resetCounts() {
	p.fetches.Store(0)
	p.responseBytes.Store(0)
	p.connections.Store(0)
}

func (p *fetchProxy) serve(ctx context.Context, node net.Conn, addr string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	closeAtEnd := func(c io.Closer) { context.AfterFunc(ctx, func() { _ = c.Close() }) }
	closeAtEnd(node)
	p.connections.Add(1)
	requests, responses := node, node
	if p.roundTrip > 0 {
		timer, err := newPreciseTimer()
		if err != nil {
			return
		}
		closeAtEnd(timer)
		line := newDelayLine(node, timer.sleep)
		p.running.Go(func() { line.receive(ctx, p.roundTrip) })
		requests = line
	}
	broker, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return
	}
	closeAtEnd(broker)
	if p.tls != nil { // TLS is above the delay line, so that its handshake takes round trips too.
		requests, broker = tls.Server(requests, p.tls), tls.Client(broker, p.tls)
		responses = requests
	}
	p.running.Go(func() {
		defer cancel()
		relayFrames(broker, requests, func(request []byte, _ int64) {
			if len(request) >= 2 && kmsg.Key(binary.BigEndian.Uint16(request)) == kmsg.Fetch {
				p.fetches.Add(1)
				p.delayFetch(ctx)
			}
		})
	})
	relayFrames(responses, broker, func(response []byte, size int64) {
		p.responseBytes.Add(size)
		for _, pair := range p.replaced {
			if bytes.Contains(response, pair[0]) {
				copy(response, bytes.ReplaceAll(response, pair[0], pair[1]))
			}
		}
	})
}

// delayFetch takes as long as a broker that serves fetches in their order of arrival.
func (p *fetchProxy) delayFetch(ctx context.Context) {
	if p.fetchSlots > 0 {
		select {
		case p.slots <- struct{}{}:
			defer func() { <-p.slots }()
		case <-ctx.Done():
		}
	}
	_ = mono.Sleep(ctx, p.fetchDelay)
}

// relayFrames copies Kafka's frames until a connection fails. inspect may change the start of each before it is sent.
func relayFrames(to io.Writer, from io.Reader, inspect func(start []byte, size int64)) {
	const head = 4
	buffer := make([]byte, head+relayBuffer)
	for {
		_, err := io.ReadFull(from, buffer[:head])
		size := int64(binary.BigEndian.Uint32(buffer))
		start := buffer[:head+min(size, relayBuffer)]
		if err == nil {
			_, err = io.ReadFull(from, start[head:])
		}
		if err != nil {
			return
		}
		inspect(start[head:head+min(size, maxInspected)], size)
		_, err = to.Write(start)
		if err == nil && size > relayBuffer {
			_, err = io.CopyN(to, from, size-relayBuffer)
		}
		if err != nil {
			return
		}
	}
}
