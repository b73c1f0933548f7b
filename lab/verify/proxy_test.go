package verify

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/lab/rig"
)

// fault is what a proxy does to one msg frame.
type fault func(frame, payload []byte) [][]byte

// proxy stands between recorders and a node, and applies a fault to one msg frame of one
// connection.
type proxy struct {
	addr   string
	fault  fault
	after  int64 // msg frames that pass first
	passed atomic.Int64
	done   atomic.Bool
}

func startProxy(t *testing.T, to string, after int64, f fault) *proxy {
	t.Helper()
	p := &proxy{fault: f, after: after}
	p.addr = tcpproxy.Start(t, tcpproxy.Config{To: to, ToClient: p.copyFrames}).Addr()
	return p
}

// copyFrames passes a node's handshake response and frames on to the client, and applies the fault.
func (p *proxy) copyFrames(client io.Writer, server io.Reader) {
	in := bufio.NewReader(server)
	res, err := http.ReadResponse(in, nil)
	if err != nil || res.Write(client) != nil {
		return
	}
	var frames rig.Frames
	buf := make([]byte, 32<<10)
	for {
		n, err := in.Read(buf)
		if err == nil {
			err = frames.Feed(buf[:n], func(op byte, payload []byte) error {
				frame := rig.AppendServerFrame(nil, op, payload)
				out := [][]byte{frame}
				if bytes.HasPrefix(payload, []byte(`{"op":"msg"`)) && p.passed.Add(1) > p.after && p.done.CompareAndSwap(false, true) {
					out = p.fault(frame, payload)
				}
				_, err := client.Write(slices.Concat(out...))
				return err
			})
		}
		if err != nil {
			return
		}
	}
}

// textFrame makes a frame of a text.
func textFrame(payload []byte) []byte { return rig.AppendServerFrame(nil, rig.OpText, payload) }

// faults has what a proxy can do, and the breach that the judge must find.
var faults = map[string]struct {
	kind Kind
	do   fault
}{
	"a msg dropped":    {Lost, func(_, _ []byte) [][]byte { return nil }},
	"a msg sent twice": {Repeated, func(frame, _ []byte) [][]byte { return [][]byte{frame, frame} }},
	"a gap invented": {FalseLoss, func(frame, payload []byte) [][]byte {
		at := payload[bytes.Index(payload, []byte(`"pos":`))+6:]
		at = at[:bytes.IndexByte(at, ']')+1]
		subject := payload[bytes.Index(payload, []byte(`"subject":`)):]
		subject = subject[:bytes.Index(subject, []byte(`,"pos"`))]
		return [][]byte{textFrame([]byte(`{"op":"gap",` + string(subject) + `,"at":[` + string(at) + `],"reason":"truncated"}`))}
	}},
	"a value changed": {Damaged, func(frame, payload []byte) [][]byte {
		return [][]byte{textFrame(bytes.Replace(payload, []byte(`"data":{`), []byte(`"data":{ `), 1)), nil}
	}},
}

// If a proxy drops, repeats, invents or changes one message, the judge finds exactly this breach.
// So the recorders hide no faults.
func brokenStreams(t *testing.T, c *aCluster) {
	for _, name := range sortedKeys(faults) {
		f := faults[name]
		t.Run(name, func(t *testing.T) {
			o := options(t, c, "verify")
			p := startProxy(t, c.addrs[0], 40, f.do)
			if f.kind == Damaged { // not every value has the form that it changes
				p.fault = func(frame, payload []byte) [][]byte {
					if !bytes.Contains(payload, []byte(`"data":{`)) {
						p.done.Store(false)
						return [][]byte{frame}
					}
					return f.do(frame, payload)
				}
			}
			o.Nodes = []string{p.addr}
			o.CutEvery = -1
			o.Publishers, o.SlowSubs, o.Histories, o.Roamers = 1, -1, -1, -1
			_, h := runWhile(t, o, func(wait func(func(Counters) bool) bool) {
				wait(func(Counters) bool { return p.done.Load() && p.passed.Load() > p.after+100 }) // and records after it
			})
			if !p.done.Load() {
				t.Fatal("the proxy has done nothing")
			}
			r := Judge(h)
			if r.Counts[f.kind] == 0 || len(r.Counts) != 1 {
				t.Errorf("want only %s:\n%s", f.kind, r.text())
			}
		})
	}
}
