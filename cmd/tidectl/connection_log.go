package main

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// connectionLog reports on standard error when the connection is lost, why connecting fails, and
// where the client has connected again. It does not report a first connection that works.
type connectionLog struct {
	mu         sync.Mutex
	w          io.Writer
	lost       bool
	quietUntil map[string]time.Time // address -> when its errors may be reported again
}

func newConnectionLog(w io.Writer) *connectionLog { return &connectionLog{w: w} }

func (t *connectionLog) state(s tidewire.State) {
	if !s.Connected && s.RetryIn == 0 {
		return // the client gives up, and the command reports why
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.Connected {
		if t.lost {
			fmt.Fprintf(t.w, "tidectl: connected to %s (%s)\n", s.Node, s.Addr)
		}
		t.lost, t.quietUntil = false, nil
		return
	}
	t.lost = true
	if now := time.Now(); now.Before(t.quietUntil[s.Addr]) {
		return // the client tries again every few hundred milliseconds
	} else if t.quietUntil == nil {
		t.quietUntil = map[string]time.Time{s.Addr: now.Add(repeatAfter)}
	} else {
		t.quietUntil[s.Addr] = now.Add(repeatAfter)
	}
	fmt.Fprintf(t.w, "tidectl: not connected to %s: %v\n", s.Addr, explainNetwork(s.Err))
}

func (t *connectionLog) warning(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Fprintf(t.w, "tidectl: warning: %s\n", text)
}

const repeatAfter = 5 * time.Second

// explainNetwork returns the cause of a network error without the layers around it, and adds advice
// for frequent ones.
func explainNetwork(err error) error {
	var op *net.OpError
	var foreign x509.UnknownAuthorityError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return errors.New("connection refused: is a node running there?")
	case errors.As(err, &op):
		return op
	case errors.As(err, &foreign):
		return fmt.Errorf("%w: name the file of its CA with -ca", foreign)
	case errors.Is(err, http.ErrSchemeMismatch):
		return errors.New("this address does not use TLS")
	}
	return err
}
