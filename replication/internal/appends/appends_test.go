package appends

import (
	"bufio"
	"bytes"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// fill gives every field a value, also one that a later version of the library adds.
func fill(r *rand.Rand, v reflect.Value) {
	switch v.Interface().(type) {
	case time.Time:
		if r.IntN(4) > 0 {
			v.Set(reflect.ValueOf(time.Unix(r.Int64N(1<<33), r.Int64N(1e9)).UTC()))
		}
		return
	case []byte:
		for range r.IntN(3) * r.IntN(100) {
			v.SetBytes(append(v.Bytes(), byte(r.Int())))
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			fill(r, v.Field(i))
		}
	case reflect.Slice:
		for i := range r.IntN(4) {
			v.Set(reflect.Append(v, reflect.New(v.Type().Elem().Elem())))
			fill(r, v.Index(i).Elem())
		}
	case reflect.Bool:
		v.SetBool(r.IntN(2) == 0)
	case reflect.Int:
		v.SetInt(r.Int64N(10))
	default:
		v.SetUint(r.Uint64() >> r.IntN(64))
	}
}

func random[T any](seed uint64) *T {
	v := new(T)
	fill(rand.New(rand.NewPCG(seed, 0)), reflect.ValueOf(v).Elem())
	return v
}

func encoded(write func(writer) error) []byte {
	var b bytes.Buffer
	_ = write(writer{bufio.NewWriter(&b)})
	return b.Bytes()
}

func encodedRequest(m *raft.AppendEntriesRequest) []byte {
	return encoded(func(w writer) error { return w.request(m) })
}

func reading(b []byte) *reader { return new(newReader(bufio.NewReaderSize(bytes.NewReader(b), 16))) }

// Each field arrives, and a message that is cut at any byte is an error.
func TestMessages(t *testing.T) {
	for seed := range uint64(50) {
		request, answer := random[raft.AppendEntriesRequest](seed), random[raft.AppendEntriesResponse](seed)
		b := encodedRequest(request)
		if got, err := reading(b).request(); err != nil || !reflect.DeepEqual(got, request) {
			t.Fatalf("seed %d: %+v, %v, want %+v", seed, got, err, request)
		}
		for n := range b {
			if _, err := reading(b[:n]).request(); err == nil {
				t.Fatalf("seed %d: accepted %d of %d bytes of a request", seed, n, len(b))
			}
		}
		b = encoded(func(w writer) error { return w.answer(answer) })
		for n := range len(b) + 1 {
			r := reading(b[:n])
			got, refusal := r.answer()
			if whole := n == len(b); whole != (r.Err == nil) || whole && (refusal != nil || !reflect.DeepEqual(&got, answer)) {
				t.Fatalf("seed %d, %d of %d bytes: %+v, %v, %v, want %+v", seed, n, len(b), got, refusal, r.Err, answer)
			}
		}
	}
}

// Nodes of different builds exchange these bytes.
func TestFormatStays(t *testing.T) {
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("i"), Addr: []byte("a")}
	request := encodedRequest(&raft.AppendEntriesRequest{
		//lint:ignore SA1019 the library still sends Leader
		RPCHeader: header, Term: 4, Leader: []byte("l"), PrevLogEntry: 5, PrevLogTerm: 6, LeaderCommitIndex: 300,
		Entries: []*raft.Log{{Index: 7, Term: 8, Type: 1, AppendedAt: time.Unix(9, 16), Data: []byte("d"), Extensions: []byte("x")}},
	})
	if want := "\x03\x01i\x01a\x04\x01l\x05\x06\xac\x02\x01\x07\x08\x01\x09\x10\x01d\x01x"; string(request) != want {
		t.Errorf("request %q, want %q", request, want)
	}
	answer := encoded(func(w writer) error {
		return w.answer(&raft.AppendEntriesResponse{RPCHeader: header, Term: 4, LastLog: 7, Success: true})
	})
	if want := "\x00\x03\x01i\x01a\x04\x07\x01\x00"; string(answer) != want {
		t.Errorf("answer %q, want %q", answer, want)
	}
}

func TestMemoryGrowsWithTheBytesThatArrive(t *testing.T) {
	data := make([]byte, 5*step+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	if got := reading(encoded(func(w writer) error { w.bytes(data); return w.Flush() })).bytes(maxData); !bytes.Equal(got, data) {
		t.Errorf("got %d other bytes", len(got))
	}
	for _, claimed := range []uint64{maxData, maxData + 1} {
		r := reading(encoded(func(w writer) error { w.numbers(claimed, 1, 2, 3); return w.Flush() }))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r.bytes(maxData)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 4*step || r.Err == nil || errors.Is(r.Err, ErrMalformed) != (claimed > maxData) {
			t.Errorf("%d bytes claimed: %d allocated, %v", claimed, used, r.Err)
		}
	}
}

func FuzzMessages(f *testing.F) {
	for seed := range uint64(4) {
		f.Add(encodedRequest(random[raft.AppendEntriesRequest](seed)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = reading(b).answer()
		m, err := reading(b).request()
		if err != nil {
			return
		}
		if again, err := reading(encodedRequest(m)).request(); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%+v became %+v, %v", m, again, err)
		}
	})
}

// follower answers a request of term 0 with an error, one of term 1 never, and others with their term.
type follower struct {
	conns []net.Conn
	done  chan struct{}
	wg    sync.WaitGroup
}

func (f *follower) dial(raft.ServerAddress) (net.Conn, error) {
	ours, theirs := net.Pipe()
	f.conns = append(f.conns, theirs)
	f.wg.Go(func() {
		Serve(theirs, f.done, func(rpc raft.RPC) {
			switch term := rpc.Command.(*raft.AppendEntriesRequest).Term; term {
			case 0:
				rpc.Respond(nil, errors.New("no such term"))
			case 1:
			default:
				rpc.Respond(&raft.AppendEntriesResponse{Term: term}, nil)
			}
		})
	})
	return ours, nil
}

func (f *follower) hangUp() {
	for _, c := range f.conns {
		_ = c.Close()
	}
}

func TestCalls(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := &follower{done: make(chan struct{})}
		defer func() { close(f.done); f.hangUp(); f.wg.Wait() }()
		client := NewClient(f.dial, time.Second)
		call := func(term uint64, conns int) error {
			t.Helper()
			var answer raft.AppendEntriesResponse
			err := client.Call("n2", &raft.AppendEntriesRequest{Term: term}, &answer)
			if len(f.conns) != conns || term > 1 && (err != nil || answer.Term != term) {
				t.Fatalf("term %d: %+v, %v after %d connections, want %d", term, answer, err, len(f.conns), conns)
			}
			return err
		}
		_ = call(2, 1)
		if err := call(0, 1); err == nil || !strings.Contains(err.Error(), "no such term") {
			t.Errorf("a refusal: %v", err)
		}
		_ = call(3, 1)
		f.hangUp() // a restart costs no call
		_ = call(4, 2)
		if err := call(1, 2); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("no answer: %v", err)
		}
		_ = call(5, 3) // a late answer must not be taken for this one
	})
}
