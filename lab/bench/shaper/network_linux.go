package shaper

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Host is the address on which servers must listen. It is of the range for benchmarks (RFC 2544).
const Host = "198.18.0.1"

const (
	device = "shaper"
	// Polling costs less CPU than waking up for each packet.
	pollInterval = time.Millisecond
	// This many packets may wait in the device between two polls.
	deviceQueue = 20_000
)

// ErrNamespace means that other programs could be affected by the shaper's device and routes.
var ErrNamespace = errors.New("shaped links need a network namespace with only a loopback interface")

// A Network is a TUN device with any number of paths. Each path has an address that is routed to
// the device. The network swaps a packet's source and destination, which keeps its checksums
// valid, and writes it back when it is due. So both ends are at Host, and each sees the other at
// the path's address.
type Network struct {
	fd     int
	began  time.Time
	closed atomic.Bool
	done   chan error

	mu    sync.Mutex
	last  netip.Addr
	paths map[netip.Addr]*Path
	late  time.Duration
}

// A Path leads over a link of its own to one port of Host.
type Path struct {
	network  *Network
	to       netip.AddrPort
	down, up *queue
	received atomic.Int64
	// uploadPort is the port to which Upload sends. The network's lock guards it.
	uploadPort uint16
}

// Open creates the device. It needs the program ip, and CAP_NET_ADMIN in the network namespace.
func Open() (*Network, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, i := range interfaces {
		if i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp {
			return nil, fmt.Errorf("%w, but this one has %s", ErrNamespace, i.Name)
		}
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	err = configure(fd)
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	n := &Network{fd: fd, began: time.Now(), done: make(chan error, 1), last: netip.MustParseAddr(Host), paths: map[netip.Addr]*Path{}}
	go func() { n.done <- n.run() }()
	return n, nil
}

func configure(fd int) error {
	request, err := unix.NewIfreq(device)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	if err != nil {
		return fmt.Errorf("create a TUN device: %w", err)
	}
	return errors.Join(ip("address add %s dev %s", Host, device), ip("link set %s txqueuelen %d up", device, deviceQueue))
}

func ip(format string, args ...any) error {
	cmd := exec.Command("ip", strings.Fields(fmt.Sprintf(format, args...))...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(out))
	}
	return nil
}

// Close removes the device, and returns the error that has stopped its packets, if any.
func (n *Network) Close() error {
	n.closed.Store(true)
	err := <-n.done
	return errors.Join(err, unix.Close(n.fd))
}

// Late returns the longest time by which a packet has missed its schedule since the last call.
func (n *Network) Late() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	late := n.late
	n.late = 0
	return late
}

// Add returns a new path. The server's congestion control, such as cubic or bbr, is set on the
// path's route, so that one server can use several at once. No address is used twice, because the
// kernel remembers what TCP has measured for each.
func (n *Network) Add(l Link, seed uint64, congestion string, port int) (*Path, error) {
	n.mu.Lock()
	n.last = n.last.Next()
	p := &Path{network: n, to: netip.AddrPortFrom(n.last, uint16(port))}
	p.down, p.up = newQueues(l, seed)
	n.paths[n.last] = p
	n.mu.Unlock()
	return p, ip("route add %s dev %s congctl %s", p.to.Addr(), device, congestion)
}

func (n *Network) run() (err error) {
	buffer := make([]byte, 1<<16)
	for err == nil && !n.closed.Load() {
		time.Sleep(pollInterval)
		n.mu.Lock()
		err = errors.Join(n.writeDue(), n.readAll(buffer))
		n.mu.Unlock()
	}
	return err
}

func (n *Network) readAll(buffer []byte) error {
	for range deviceQueue {
		size, err := unix.Read(n.fd, buffer)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil {
			return fmt.Errorf("read the TUN device: %w", err)
		}
		n.route(bytes.Clone(buffer[:size]))
	}
	return nil
}

// route queues a TCP packet for the other end of its path. The offsets are those of RFC 791.
func (n *Network) route(data []byte) {
	const ipv4WithoutOptions, headersSize = 0x45, 40
	if len(data) < headersSize || data[0] != ipv4WithoutOptions || data[9] != unix.IPPROTO_TCP {
		return
	}
	source, destination, port := [4]byte(data[12:]), [4]byte(data[16:]), binary.BigEndian.Uint16(data[22:])
	p := n.paths[netip.AddrFrom4(destination)]
	if p == nil {
		return
	}
	copy(data[12:], destination[:])
	copy(data[16:], source[:])
	q := p.down
	if port == p.to.Port() || port == p.uploadPort {
		q = p.up
	}
	q.push(time.Since(n.began), data)
}

func (n *Network) writeDue() error {
	now := time.Since(n.began)
	for _, p := range n.paths {
		for _, q := range []*queue{p.down, p.up} {
			for next, ok := q.pop(now); ok; next, ok = q.pop(now) {
				size, err := unix.Write(n.fd, next.data)
				if err != nil {
					return fmt.Errorf("write to the TUN device: %w", err)
				}
				n.late = max(n.late, now-next.due)
				if q == p.down {
					p.received.Add(int64(size))
				}
			}
		}
	}
	return nil
}

// Dial connects to the server. The client's end uses CUBIC as phones do, whatever the server uses.
func (p *Path) Dial(ctx context.Context) (net.Conn, error) { return dial(ctx, p.to) }

func dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	conn, err := new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, to)
	if err != nil {
		return nil, err
	}
	var optionErr error
	raw, err := conn.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			optionErr = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "cubic")
		})
	}
	if err != nil || optionErr != nil {
		return nil, errors.Join(err, optionErr, conn.Close())
	}
	return conn, nil
}

// SetRate changes the rate of both directions for the packets that follow.
func (p *Path) SetRate(rate int) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.down.rate, p.up.rate = rate, rate
}

// SetRoundTrip changes the round trip for the packets that follow.
func (p *Path) SetRoundTrip(roundTrip time.Duration) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.down.delay, p.up.delay = roundTrip/2, roundTrip/2
}

// Received returns the bytes of the IP packets that have reached the client.
func (p *Path) Received() int64 { return p.received.Load() }
