package simnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pair returns the two ends of a connection from host a to host b, and the process of each.
func pair(t *testing.T) (a, b net.Conn, pa, pb *Process) {
	t.Helper()
	n := Of(t)
	pa, pb = n.Process("a"), n.Process("b")
	l, err := pb.Listen("tcp", ":1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	if a, err = pa.Dial(t.Context(), "tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return a, b, pa, pb
}

// receive reads once, and returns the time from since until the data came.
func receive(t *testing.T, c net.Conn, want string, since time.Time) time.Duration {
	t.Helper()
	b := make([]byte, 100)
	n, err := c.Read(b)
	if got := string(b[:n]); got != want || err != nil {
		t.Errorf("read %q, %v; want %q", got, err, want)
	}
	return time.Since(since)
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Error(err)
	}
}

func TestOnlyOneDirectionIsHeldOrSlow(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		n := Of(t)
		a, b, _, _ := pair(t)
		begun := time.Now()
		n.Hold("a", "b", time.Second)
		send(t, a, "held")
		send(t, b, "free")
		if took := receive(t, a, "free", begun); took != hop {
			t.Errorf("the free direction took %v", took)
		}
		if took := receive(t, b, "held", begun); took != time.Second {
			t.Errorf("the held direction took %v", took)
		}
		n.Slow("b", "a", time.Minute)
		begun = time.Now()
		send(t, b, "first")
		n.Slow("b", "a", 0)
		send(t, b, "second") // must not overtake it
		if took := receive(t, a, "first", begun); took != time.Minute+hop {
			t.Errorf("the slow direction took %v", took)
		}
		receive(t, a, "second", begun)
		n.Isolate("b", time.Hour)
		begun = time.Now()
		send(t, a, "there")
		send(t, b, "back")
		if there, back := receive(t, b, "there", begun), receive(t, a, "back", begun); there != time.Hour || back != time.Hour {
			t.Errorf("an isolated host took %v and %v", there, back)
		}
	})
}

func TestDialLastsAsLongAsTheWay(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		n := Of(t)
		_, b, pa, _ := pair(t)
		addr := b.LocalAddr().String()
		n.Hold("b", "a", time.Minute) // delays the answer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := pa.Dial(ctx, "tcp", addr); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a host that does not answer: %v", err)
		}
		if _, err := pa.Dial(t.Context(), "tcp", addr); err != nil {
			t.Errorf("a host that answers late: %v", err)
		}
		if _, err := pa.Dial(t.Context(), "tcp", n.Addr("b")+":2"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a port on which nobody listens: %v", err)
		}
	})
}

func TestKilledProcess(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		n := Of(t)
		a, b, pa, pb := pair(t)
		addr := b.LocalAddr().String()
		if _, err := n.Process("b").Listen("tcp", addr); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("a port that is in use: %v", err)
		}
		send(t, b, "last words")
		pb.Kill()
		receive(t, a, "last words", time.Now())
		if _, err := a.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the other side reads %v", err)
		}
		if _, err := b.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("the killed process writes: %v", err)
		}
		if _, err := pb.Dial(t.Context(), "tcp", addr); !errors.Is(err, syscall.ENETDOWN) {
			t.Errorf("the killed process dials: %v", err)
		}
		if _, err := pa.Dial(t.Context(), "tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a killed process answers: %v", err)
		}
		l, err := n.Process("b").Listen("tcp", addr)
		if err != nil {
			t.Fatalf("the next process does not get the port: %v", err)
		}
		if _, err := pa.Dial(t.Context(), "tcp", addr); err != nil {
			t.Error(err)
		}
		_ = l.Close()
		if l, err = n.Process("b").Listen("tcp", addr); err != nil {
			t.Errorf("a port that was closed is not free: %v", err)
		}
		_ = l.Close()
	})
}

func TestDeadlinesAndFullBuffers(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		a, b, _, _ := pair(t)
		begun := time.Now()
		_ = a.SetDeadline(begun.Add(time.Second))
		if _, err := a.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(begun) != time.Second {
			t.Errorf("read: %v after %v", err, time.Since(begun))
		}
		_ = a.SetDeadline(begun.Add(2 * time.Second))
		send(t, a, strings.Repeat("x", buffer))
		if _, err := a.Write([]byte("y")); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(begun) != 2*time.Second {
			t.Errorf("write: %v after %v", err, time.Since(begun))
		}
		_ = a.SetDeadline(time.Time{})
		written := make(chan error, 1)
		go func() {
			_, err := a.Write([]byte("z"))
			written <- err
		}()
		synctest.Wait()
		select {
		case err := <-written:
			t.Errorf("a write into a full buffer returned %v", err)
		default:
		}
		all := make([]byte, buffer+1)
		if _, err := io.ReadFull(b, all); err != nil || !bytes.HasSuffix(all, []byte("xz")) {
			t.Errorf("%v, ends with %q", err, all[buffer-1:])
		}
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
}

// Bubbles that run at the same time have separate networks. DialContext connects to the network of
// its bubble, and outside of bubbles to real ports.
func TestDialContext(t *testing.T) {
	if Of(t) != nil {
		t.Error("there is a network outside of bubbles")
	}
	client := &http.Client{Transport: &http.Transport{DialContext: DialContext, DisableKeepAlives: true}}
	serve := func(l net.Listener, text string) *http.Server {
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })}
		go func() { _ = s.Serve(l) }()
		return s
	}
	get := func(t *testing.T, addr, want string) {
		t.Helper()
		resp, err := client.Get("http://" + addr)
		if err != nil {
			t.Error(err)
			return
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); string(body) != want || err != nil {
			t.Errorf("%q, %v; want %q", body, err, want)
		}
	}
	real, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer serve(real, "real").Close()
	get(t, real.Addr().String(), "real")
	begun := time.Now()
	for _, name := range []string{"one", "two"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			Bubble(t, func(t *testing.T) {
				if time.Now().Before(begun) {
					t.Errorf("the time in the bubble is %v", time.Now())
				}
				l, err := Of(t).Process("server").Listen("tcp", ":80")
				if err != nil {
					t.Fatal(err)
				}
				defer serve(l, name).Close()
				time.Sleep(time.Hour) // both bubbles exist at the same time
				get(t, l.Addr().String(), name)
			})
		})
	}
}
