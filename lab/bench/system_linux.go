package bench

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// system is a server under test, together with the source of its messages. Only one goroutine may
// call its methods.
//
// Message i, counted from zero, has the key i % keys. Its value has the count i / keys.
type system interface {
	// clients returns n clients, spread over the keys.
	clients(n int) []client
	// send sends the next n messages.
	send(n int) error
	// awaitSent waits until the server can get all sent messages, for example because they are in
	// Kafka.
	awaitSent(ctx context.Context) error
	// usage returns what the server under test has used. known is false if that cannot be measured.
	usage() (u usage, known bool, err error)
	// died returns an error if the server has ended.
	died() error
	close()
}

// feed numbers the messages for a system.
type feed struct {
	keys int
	sent uint64
}

// next returns the key and the count of the next message.
func (f *feed) next() (key int, count uint64) {
	key, count = int(f.sent%uint64(f.keys)), f.sent/uint64(f.keys)
	f.sent++
	return key, count
}

// keyOf returns the key of a client, so that n clients are spread evenly over the keys.
func keyOf(client, n, keys int) int {
	if n < keys {
		return client * keys / n
	}
	return client % keys
}

// expected returns how many messages n clients together must get if this number was sent.
func expected(sent uint64, n, keys int) int64 {
	full, part := int64(sent/uint64(keys)), int(sent%uint64(keys))
	sum := full * int64(n)
	for i := range n {
		if keyOf(i, n, keys) < part {
			sum++
		}
	}
	return sum
}

// piped is the floor, which makes its own messages. Lines on its standard input control it:
//
//	send N    sends the next N messages
//	flood MS  sends as much as the sockets accept for MS milliseconds
type piped struct {
	feed
	proc *process
	addr netip.AddrPort
}

const startWait = 20 * time.Second

// startFloor starts this program again as the floor.
func (b *bench) startFloor(keys int) (system, error) {
	args := append(b.o.FloorCommand[1:], "-listen", "127.0.0.1:0", "-size", strconv.Itoa(b.o.Size), "-keys", strconv.Itoa(keys))
	proc, err := spawn(b.measuredCPUs(), filepath.Join(b.o.Dir, "floor.log"), os.Environ(), b.o.FloorCommand[0], args...)
	if err != nil {
		return nil, err
	}
	s := &piped{feed: feed{keys: keys}, proc: proc}
	line, err := proc.line(startWait)
	if err == nil {
		s.addr, err = netip.ParseAddrPort(line)
	}
	if err != nil {
		proc.Kill()
		return nil, fmt.Errorf("floor: %w", err)
	}
	return s, nil
}

func (s *piped) clients(n int) []client {
	out := make([]client, n)
	for i := range out {
		key := keyOf(i, n, s.keys)
		out[i] = client{dialect: speakFloor, addr: s.addr, host: s.addr.String(), path: "/" + strconv.Itoa(key)}
	}
	return out
}

func (s *piped) tell(word string, n int) error {
	if _, err := io.WriteString(s.proc.stdin, word+" "+strconv.Itoa(n)+"\n"); err != nil {
		return fmt.Errorf("floor: %w", err)
	}
	return nil
}

func (s *piped) send(n int) error {
	s.sent += uint64(n)
	return s.tell("send", n)
}

func (s *piped) flood(d time.Duration) error { return s.tell("flood", int(d.Milliseconds())) }

func (s *piped) awaitSent(context.Context) error { return nil }

func (s *piped) usage() (usage, bool, error) {
	u, err := usageOf(s.proc.Cmd.Process.Pid)
	return u, err == nil, err
}

func (s *piped) died() error { return s.proc.died() }

func (s *piped) close() { s.proc.stop(5 * time.Second) }
