package bench

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"

	"github.com/tidewire/tidewire/internal/child"
)

// A worker is a process with a Load of its own, for more clients than one process may open files.
// The bench sends it one workerOrder at a time, and gets a workerResult for each.
type worker struct {
	*child.Process
	log     string
	in, out *os.File
	orders  *gob.Encoder
	results *gob.Decoder
}

// A workerOrder opens clients, if Count is not zero. Client i subscribes to the key First+i.
type workerOrder struct {
	Node, Topic  string
	First, Count int
	Crowd        *crowdOrder // not nil: send this crowd instead
}

// A workerResult has the totals of a worker, and the latencies since its last result.
type workerResult struct {
	Ready, Messages, Repeated, Closed int64
	Latencies                         map[int]uint64 // by bucket of a histogram
	Worst                             int64
	LastReady                         int64 // when the last client got its subscription, in unix nanoseconds
	Refused                           int64 // ops that were retried
}

// Worker is the program of a worker. It ends at the end of its input.
func Worker(ctx context.Context, in io.Reader, out io.Writer) error {
	load, err := newLoad(1)
	if err != nil {
		return err
	}
	defer func() { _ = load.Close() }()
	orders, results := gob.NewDecoder(in), gob.NewEncoder(out)
	for {
		var o workerOrder
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("only the bench can give this program its input: %w", err)
		}
		if o.Count > 0 {
			if err := o.open(ctx, load); err != nil {
				return err
			}
		}
		if o.Crowd != nil {
			if err := o.Crowd.send(load); err != nil {
				return err
			}
		}
		if err := load.err(); err != nil {
			return err
		}
		w := load.collect()
		r := workerResult{w.count.ready, w.count.messages, w.count.repeated, w.count.closed, map[int]uint64{}, w.groups[0].max, w.count.lastReady, w.count.refused}
		for bucket, n := range &w.groups[0].counts {
			if n > 0 {
				r.Latencies[bucket] = n
			}
		}
		if err := results.Encode(r); err != nil {
			return err
		}
	}
}

func (o workerOrder) open(ctx context.Context, load *Load) error {
	addr, err := netip.ParseAddrPort(o.Node)
	if err != nil {
		return err
	}
	clients := make([]client, o.Count)
	for i := range clients {
		clients[i] = client{dialect: speakTidewire, addr: addr, host: o.Node, path: "/ws", subject: "/" + o.Topic + "/" + keyName(o.First+i)}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, openWait, fmt.Errorf("they took longer than %v", openWait))
	defer cancel()
	return load.open(ctx, clients)
}

// startWorker starts a worker, whose errors go to the file log.
func startWorker(command []string, log string) (_ *worker, err error) {
	w := &worker{log: log}
	stdin, in, err1 := os.Pipe()
	out, stdout, err2 := os.Pipe()
	defer func() { _, _ = stdin.Close(), stdout.Close() }()
	w.in, w.out, w.orders, w.results = in, out, gob.NewEncoder(in), gob.NewDecoder(out)
	if err = errors.Join(err1, err2); err == nil {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Stdin, cmd.Stdout = stdin, stdout
		w.Process, err = child.Start(cmd, log)
	}
	if err != nil {
		_, _ = in.Close(), out.Close()
		return nil, err
	}
	return w, nil
}

// ask sends an order, and waits for its result. If ctx ends, it kills the worker.
func (w *worker) ask(ctx context.Context, o workerOrder) (r workerResult, err error) {
	defer context.AfterFunc(ctx, w.Kill)()
	if err = w.orders.Encode(o); err == nil {
		err = w.results.Decode(&r)
	}
	if err != nil {
		return r, errors.Join(ctx.Err(), fmt.Errorf("a process of the load ended (%w): %s", err, tail(w.log)))
	}
	return r, nil
}

func (w *worker) close() {
	w.Kill()
	_, _ = w.in.Close(), w.out.Close()
}
