package attack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// attacker is one process of an attack. Any goroutine may call its methods.
type attacker struct {
	Target
	ctx  context.Context // ends with the attack, and closes all its connections
	next atomic.Int64    // counts connections, to choose the next source address

	mu  sync.Mutex // guards did
	did map[string]int64
}

// dialTime limits how long connecting may take. It is long, because the server's backlog may be
// full.
const dialTime = 3 * time.Second

// Run takes part in an attack until the attack is over or ctx ends. Then it writes its counts as a
// line of JSON. It is the main function of an attacker's process.
func Run(ctx context.Context, target string, out io.Writer) error {
	var t Target
	if err := json.Unmarshal([]byte(target), &t); err != nil {
		return fmt.Errorf("target: %w", err)
	}
	// Set the priority of all existing threads. New ones inherit it.
	if err := lowestPriority(); err != nil {
		return err
	}
	did, err := attack(ctx, t)
	if err != nil {
		return err
	}
	did[CPU] = cpuMillis()
	b, err := json.Marshal(did)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s\n", b)
	}
	return err
}

// attack runs this process's part of an attack and returns its counts.
func attack(ctx context.Context, t Target) (map[string]int64, error) {
	for _, k := range All() {
		if k.Name != t.Attack {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, t.For)
		defer cancel()
		a := &attacker{Target: t, ctx: ctx, did: map[string]int64{}}
		k.run(a)
		return a.did, nil
	}
	return nil, fmt.Errorf("no attack %q", t.Attack)
}

func lowestPriority() error {
	tasks, err := threads("self")
	if err != nil {
		return err
	}
	for _, id := range tasks {
		err := unix.Setpriority(unix.PRIO_PROCESS, id, 19)
		if err == nil {
			// Nice 19 is not enough: the thread would keep its time slice while a node waits for
			// the processor. With SCHED_IDLE it runs only when no other thread needs the processor.
			err = unix.SchedSetAttr(id, &unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_IDLE, Nice: 19}, 0)
		}
		if err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("lowest priority: %w", err)
		}
	}
	return nil
}

// threads returns the ids of a process's threads.
func threads(pid string) (ids []int, err error) {
	entries, err := os.ReadDir("/proc/" + pid + "/task")
	for _, e := range entries {
		id, atoi := strconv.Atoi(e.Name())
		ids, err = append(ids, id), errors.Join(err, atoi)
	}
	return ids, err
}

// cpuMillis returns the processor time that this process has used.
func cpuMillis() int64 {
	var ru unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &ru) != nil {
		return 0
	}
	return (ru.Utime.Nano() + ru.Stime.Nano()) / 1e6
}

func (a *attacker) count(what string, n int64) {
	a.mu.Lock()
	a.did[what] += n
	a.mu.Unlock()
}

// dial connects from the next source address, as if the attacker had a botnet, so that limits for
// one address do not stop the attack. small sets a small receive buffer, which is soon full.
func (a *attacker) dial(addr string, small bool) (net.Conn, error) {
	from := a.Sources[int(a.next.Add(1))%len(a.Sources)]
	d := net.Dialer{Timeout: dialTime, LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	d.Control = func(_, _ string, raw syscall.RawConn) (err error) {
		cerr := raw.Control(func(fd uintptr) {
			// Choose the port when connecting. Then connections to different servers can share it.
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
			if small {
				err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 4096))
			}
		})
		return errors.Join(cerr, err)
	}
	c, err := d.DialContext(a.ctx, "tcp4", addr)
	if err != nil {
		if a.ctx.Err() == nil {
			a.count("not connected", 1)
		}
		return nil, err
	}
	a.count("connections", 1)
	return c, nil
}

// closeWithAttack closes a connection when the attack ends, even if a write to it is blocked. The
// returned function closes it earlier.
func (a *attacker) closeWithAttack(c io.Closer) (closeNow func()) {
	stop := context.AfterFunc(a.ctx, func() { _ = c.Close() })
	return func() { stop(); _ = c.Close() }
}

// side runs f n times in parallel and waits for all.
func (a *attacker) side(n int, f func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { f(i) })
	}
	wg.Wait()
}

// share returns this process's part of n.
func (a *attacker) share(n int) int { return max(1, n/a.Processes) }

const tick = 10 * time.Millisecond

// pace calls f at a rate until f returns false or the attack ends. due is how many actions f must
// do now. After a delay, pace catches up on at most a tenth of a second.
func (a *attacker) pace(perSecond float64, f func(due int) bool) {
	t := time.NewTicker(tick)
	defer t.Stop()
	owed, last := 1.0, time.Now()
	for {
		if n := int(owed); n > 0 {
			owed -= float64(n)
			if !f(n) {
				return
			}
		}
		select {
		case <-a.ctx.Done():
			return
		case <-t.C:
		}
		now := time.Now()
		owed = min(owed+perSecond*now.Sub(last).Seconds(), max(1, perSecond/10))
		last = now
	}
}

// one converts a function for a single action into one for pace.
func one(f func() bool) func(int) bool {
	return func(n int) bool {
		for range n {
			if !f() {
				return false
			}
		}
		return true
	}
}

// alive reports whether the server has not closed a connection. It must not have sent anything.
func alive(c net.Conn) bool {
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		return false
	}
	var b [1]byte
	got := error(nil)
	err = raw.Read(func(fd uintptr) bool {
		_, _, got = unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK|unix.MSG_DONTWAIT)
		return true
	})
	return err == nil && errors.Is(got, unix.EAGAIN)
}

// request returns the request for a WebSocket. more has additional header lines.
func request(addr, token, more string) []byte {
	var b strings.Builder
	b.WriteString("GET /ws HTTP/1.1\r\nHost: " + addr + "\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n" +
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: tidewire.v1.json\r\n" + more)
	if token != "" {
		b.WriteString("Authorization: Bearer " + token + "\r\n")
	}
	b.WriteString("\r\n")
	return []byte(b.String())
}

func status(line string) string {
	f := strings.Fields(line)
	if len(f) < 2 {
		return "nothing"
	}
	if _, err := strconv.Atoi(f[1]); err != nil {
		return "nothing"
	}
	return f[1]
}
