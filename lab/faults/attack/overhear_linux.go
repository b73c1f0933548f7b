package attack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// An Ear records the beginning of TCP connections on a network interface. An attacker in the nodes'
// network could record them too, and send the data again. Listen needs CAP_NET_RAW.
type Ear struct {
	fd      int
	stopped atomic.Bool
	wg      sync.WaitGroup
	// By source and destination port; only the Ear's goroutine uses it until Stop has returned.
	streams map[[2]uint16]*overheardStream
}

type overheardStream struct {
	next uint32 // next sequence number
	said []byte
	gap  bool // a packet is missing, so later data is ignored
}

const (
	maxStreams   = 4096
	maxOverheard = 4 << 10 // limit for each connection: enough for a handshake and what follows it
	keepStreams  = 6
)

// Listen starts to record what is sent through an interface to the given addresses. The kernel
// filters out everything else.
func Listen(device string, to ...string) (*Ear, error) {
	dev, err := net.InterfaceByName(device)
	if err != nil {
		return nil, err
	}
	filter, err := sentTo(to)
	if err != nil {
		return nil, err
	}
	// Without a protocol, the socket gets no packets. Bind sets one after the filter is in place.
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("capture packets: %w", err)
	}
	// In network byte order.
	proto := binary.NativeEndian.Uint16([]byte{unix.ETH_P_IP >> 8, unix.ETH_P_IP & 0xff})
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: proto, Ifindex: dev.Index})
	}
	if err == nil {
		err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 50_000})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("capture packets: %w", err), unix.Close(fd))
	}
	// If the buffer is full, packets are lost. The system's limit is usually 200 KiB, which is only
	// four packets. Privileged processes may exceed it.
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20) != nil {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 8<<20)
	}
	e := &Ear{fd: fd, streams: map[[2]uint16]*overheardStream{}}
	e.wg.Go(e.run)
	return e, nil
}

// sentTo returns a BPF filter for packets to the given addresses.
func sentTo(to []string) (filter []unix.SockFilter, err error) {
	filter = []unix.SockFilter{
		{Code: unix.BPF_LDX | unix.BPF_B | unix.BPF_MSH}, // length of the IP header
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_IND, K: 2},
	}
	for i, addr := range to {
		a, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			return nil, err
		}
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(a.Port), Jt: uint8(len(to) - i)})
	}
	return append(filter, unix.SockFilter{Code: unix.BPF_RET}, unix.SockFilter{Code: unix.BPF_RET, K: 1 << 16}), nil
}

func (e *Ear) run() {
	buf := make([]byte, 64<<10)
	var until time.Time
	for {
		if stopped := e.stopped.Load(); stopped && until.IsZero() {
			until = time.Now().Add(time.Second) // read the packets that have already arrived
		} else if stopped && time.Now().After(until) {
			return
		}
		n, from, err := unix.Recvfrom(e.fd, buf, 0)
		if err != nil { // usually a timeout
			if e.stopped.Load() {
				return
			}
			continue
		}
		// On the loopback interface each packet appears twice, as outgoing and incoming. On the
		// other end of a host's link, packets to the host are outgoing.
		if ll, ok := from.(*unix.SockaddrLinklayer); ok && ll.Pkttype != unix.PACKET_OUTGOING {
			e.hear(buf[:n])
		}
	}
}

// hear handles an IPv4 packet.
func (e *Ear) hear(p []byte) {
	if len(p) < 20 || p[0]>>4 != 4 || p[9] != unix.IPPROTO_TCP {
		return
	}
	ip := int(p[0]&15) * 4
	if len(p) < ip+20 {
		return
	}
	t := p[ip:]
	head := int(t[12]>>4) * 4
	if head < 20 || len(t) < head {
		return
	}
	ports := [2]uint16{binary.BigEndian.Uint16(t), binary.BigEndian.Uint16(t[2:])}
	seq, payload := binary.BigEndian.Uint32(t[4:]), t[head:]
	if syn := t[13]&2 != 0; syn {
		if len(e.streams) < maxStreams {
			e.streams[ports] = &overheardStream{next: seq + 1}
		}
		return
	}
	s := e.streams[ports]
	if s == nil || s.gap || len(payload) == 0 || len(s.said) >= maxOverheard {
		return
	}
	if seq != s.next {
		s.gap = int32(seq-s.next) > 0 // ahead: a packet is missing; behind: a repeated one
		return
	}
	s.next += uint32(len(payload))
	s.said = append(s.said, payload[:min(len(payload), maxOverheard-len(s.said))]...)
}

// Stop ends the recording. It returns the data that was sent on each connection, the longest first.
func (e *Ear) Stop() (sent [][]byte) {
	e.stopped.Store(true)
	e.wg.Wait()
	_ = unix.Close(e.fd)
	for _, s := range e.streams {
		if len(s.said) > 0 {
			sent = append(sent, s.said)
		}
	}
	slices.SortFunc(sent, func(a, b []byte) int { return len(b) - len(a) })
	return sent[:min(len(sent), keepStreams)]
}
