package faults

import (
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/lab/rig"
)

// tuns delays and loses packets. Each host of an impaired direction gets a TUN device. The sender's
// packets are routed to its device, where this process reads them. It drops some, and writes the
// others to the receiver's device, after the delay. Both hosts keep their addresses, and open
// connections continue.
type tuns struct {
	net *netns

	// Guarded by net.mu.
	dev map[string]*tun

	wg   sync.WaitGroup
	done chan struct{}
}

// tun is the device of a host. ways has the impaired directions that start there, by the receiver's
// IPv4 address.
type tun struct {
	file *os.File
	ways sync.Map // uint32 -> *impairedWay
}

type impairedWay struct {
	im    atomic.Pointer[Impairment]
	to    *os.File
	queue chan packet
}

type packet struct {
	due  time.Time
	data []byte
}

const (
	tunName = leftoverPrefix + "0"
	tunMTU  = 1500
	// tunQueue is how many packets may wait in one direction: more than a TCP window has. Further
	// packets are lost, as in a router.
	tunQueue = 4096
)

func newTuns(n *netns) *tuns {
	return &tuns{net: n, dev: map[string]*tun{}, done: make(chan struct{})}
}

// set impairs or repairs a direction. The caller holds net.mu.
func (t *tuns) set(from, to string, im Impairment) error {
	soft := im
	if im.Cut { // the wrong hardware address cuts the direction
		soft = Impairment{}
	}
	key := t.key(to)
	src := t.dev[from]
	if (soft == Impairment{}) {
		if src == nil {
			return nil
		}
		if _, there := src.ways.LoadAndDelete(key); !there {
			return nil
		}
		return ip(t.net.device(from), fmt.Sprintf("route del %s/32 dev %s\n", t.net.addr(to), tunName))
	}
	if from == rig.Driver || to == rig.Driver {
		return fmt.Errorf("delay and loss between %s and %s: both need a namespace", from, to)
	}
	src, err := t.device(from)
	if err != nil {
		return err
	}
	dst, err := t.device(to)
	if err != nil {
		return err
	}
	if w, there := src.ways.Load(key); there {
		w.(*impairedWay).im.Store(&soft)
		return nil
	}
	w := &impairedWay{to: dst.file, queue: make(chan packet, tunQueue)}
	w.im.Store(&soft)
	src.ways.Store(key, w)
	t.wg.Go(func() { w.deliver(t.done) })
	return ip(t.net.device(from), fmt.Sprintf("route replace %s/32 dev %s src %s\n", t.net.addr(to), tunName, t.net.addr(from)))
}

func (t *tuns) key(host string) uint32 {
	var a, b, c, d uint32
	_, _ = fmt.Sscanf(t.net.addr(host), "%d.%d.%d.%d", &a, &b, &c, &d)
	return a<<24 | b<<16 | c<<8 | d
}

// device returns the device of a host, and creates it first if necessary.
func (t *tuns) device(host string) (*tun, error) {
	if d := t.dev[host]; d != nil {
		return d, nil
	}
	f, err := openTun(t.net.device(host))
	if err != nil {
		return nil, fmt.Errorf("a TUN device on %s: %w", host, err)
	}
	if err := ip(t.net.device(host), fmt.Sprintf("link set %s mtu %d up\n", tunName, tunMTU)); err != nil {
		_ = f.Close()
		return nil, err
	}
	d := &tun{file: f}
	t.dev[host] = d
	t.wg.Go(d.read)
	return d, nil
}

// read reads the packets that the host sends to its device, until the device is closed.
func (d *tun) read() {
	buf := make([]byte, tunMTU+100)
	for {
		n, err := d.file.Read(buf)
		if err != nil {
			return
		}
		if n < 20 || buf[0]>>4 != 4 {
			continue
		}
		v, ok := d.ways.Load(binary.BigEndian.Uint32(buf[16:20]))
		if !ok {
			continue
		}
		w := v.(*impairedWay)
		im := w.im.Load()
		if lucky(im.Loss) {
			continue
		}
		select {
		case w.queue <- packet{time.Now().Add(im.Delay), append([]byte(nil), buf[:n]...)}:
		default:
		}
	}
}

// deliver writes packets to the receiver when their delay is over. It runs until the network is
// closed, also after the direction was repaired.
func (w *impairedWay) deliver(done chan struct{}) {
	for {
		select {
		case <-done:
			return
		case p := <-w.queue:
			timer := time.NewTimer(time.Until(p.due))
			select {
			case <-done:
				timer.Stop()
				return
			case <-timer.C:
			}
			_, _ = w.to.Write(p.data) // if this fails, the packet is lost
		}
	}
}

func (t *tuns) close() {
	close(t.done)
	for _, d := range t.dev {
		_ = d.file.Close()
	}
	t.wg.Wait()
}

// openTun creates a TUN device in a network namespace.
func openTun(ns string) (*os.File, error) {
	type result struct {
		f   *os.File
		err error
	}
	c := make(chan result, 1)
	go func() {
		// The thread changes its namespace. It stays locked, so it ends with this goroutine and
		// nothing else uses it.
		runtime.LockOSThread()
		f, err := openTunHere(ns)
		c <- result{f, err}
	}()
	r := <-c
	return r.f, r.err
}

func openTunHere(ns string) (*os.File, error) {
	h, err := os.Open("/run/netns/" + ns)
	if err != nil {
		return nil, err
	}
	defer func() { _ = h.Close() }()
	if err := unix.Setns(int(h.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	// Allow answers to leave through another device than the one on which packets arrive.
	for _, dev := range []string{"all", "default", "eth0"} {
		if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+dev+"/rp_filter", []byte("0"), 0); err != nil {
			return nil, err
		}
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	var req struct {
		name  [unix.IFNAMSIZ]byte
		flags uint16
		_     [22]byte
	}
	copy(req.name[:], tunName)
	req.flags = unix.IFF_TUN | unix.IFF_NO_PI
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.TUNSETIFF, uintptr(unsafe.Pointer(&req))); errno != 0 {
		_ = unix.Close(fd)
		return nil, errno
	}
	return os.NewFile(uintptr(fd), "tun"), nil
}
