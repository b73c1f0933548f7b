package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
)

// The customers of a crowd are clients of the load. A client of clients/go needs more CPU time for
// a list than the node does, and would take it from the producer of the live records and from the node.

// A listing is what a customer has got of their list. Only its thread uses it.
type listing struct {
	listCheck
	due      time.Time
	complete time.Time // zero: not yet
	err      error
}

var subjectMark, dataMark = []byte(`"subject":"`), []byte(`,"data":`)

// add checks a msg frame.
func (l *listing) add(frame []byte) {
	_, rest, _ := bytes.Cut(frame, subjectMark)
	subject, _, _ := bytes.Cut(rest, []byte(`"`))
	_, value, _ := bytes.Cut(rest, dataMark) // it is the last field
	l.err = cmp.Or(l.err, l.order(string(subject), bytes.TrimSuffix(value, []byte("}"))))
}

func (l *listing) live() { l.complete, l.err = time.Now(), cmp.Or(l.err, l.whole()) }

// crowd lets customers come during a window, at an even pace. They stay until the load is closed. The
// time of a list counts from when its customer was due, so a load that falls behind does not hide a slow
// node.
func (h *shop) crowd(ctx context.Context, v map[string]float64, n *rig.Node, load *Load) error {
	addr, err := netip.ParseAddrPort(n.Client)
	if err != nil {
		return err
	}
	timeout := crowdWait
	if h.old {
		timeout = oldCrowdWait
		load.roam() // it may tell customers to try again
	}
	defer h.b.meterCores().note(v, "list_", "crowd_")
	t, lists, began := load.threads[0], make([]listing, h.b.clientsOf(h.s)), time.Now()
	for i := range lists {
		l, customer := &lists[i], h.nextCustomer()
		l.listCheck = h.orders.newCheck(customer, h.prefix())
		l.due = began.Add(h.b.o.Duration * time.Duration(i) / time.Duration(len(lists)))
		if err := mono.Sleep(ctx, time.Until(l.due)); err != nil {
			return err
		}
		c := client{dialect: speakTidewire, addr: addr, host: n.Client, path: "/ws", subject: h.pattern(customerID(customer)), list: l}
		t.post(func() { t.add([]client{c}) })
	}
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	failed := load.until(waiting, func(counters) (done bool, _ string) {
		t.do(func() { done = t.listed >= len(lists) })
		return done, "lists are not complete"
	})
	if errors.Is(failed, context.DeadlineExceeded) { // only late
		failed = nil
	}
	var took histogram
	quick := 0
	t.do(func() {
		for i := range lists {
			l := &lists[i]
			if failed = cmp.Or(failed, l.err); !l.complete.IsZero() {
				if took.add(int64(l.complete.Sub(l.due))); l.complete.Sub(l.due) < quickList {
					quick++
				}
			}
		}
	})
	v["lists_quick"], v["lists_complete"] = 100*float64(quick)/float64(len(lists)), 100*float64(took.n)/float64(len(lists))
	if int(took.n) == len(lists) {
		latencies(v, "list_", &took)
	}
	return cmp.Or(failed, ctx.Err())
}

// growFileTable makes room for so many more sockets in this process. Whenever Linux doubles that table,
// the thread that opens one waits for many milliseconds, and it also reads the live records.
func growFileTable(t *thread, sockets int) {
	if fd, err := unix.FcntlInt(uintptr(t.epoll), unix.F_DUPFD_CLOEXEC, t.epoll+sockets+reservedFiles/2); err == nil {
		_ = unix.Close(fd)
	}
}
