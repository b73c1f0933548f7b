package proxytest

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// door is a way to the cluster, as clients see it.
type door struct {
	name string
	url  string // with a slash at its end
	pool *x509.CertPool
}

// transport returns a transport that connects from this address of the loopback interface, so that
// each client can have its own. Browsers speak HTTP/2 where they can, but not for WebSockets.
func (d *door) transport(from string, http2 bool) *http.Transport {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	return &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: &tls.Config{RootCAs: d.pool}, ForceAttemptHTTP2: http2}
}

// watcher is a subscriber whose records are numbers. Each must come once and in order, whatever
// happens to the connection.
type watcher struct {
	name string
	next atomic.Int64 // what the next record is; 0: any
	lost atomic.Int64 // how often it had to connect again
}

func (w *watcher) take(text string) error {
	var n int64
	if err := json.Unmarshal([]byte(text), &n); err != nil {
		return fmt.Errorf("%s got %q: %w", w.name, text, err)
	}
	if want := w.next.Swap(n + 1); want != 0 && want != n {
		return fmt.Errorf("%s got %d, not %d", w.name, n, want)
	}
	return nil
}

// watch subscribes over a WebSocket, with the Go client.
func (d *door) watch(t *testing.T, subject, from string) *watcher {
	t.Helper()
	w := &watcher{name: d.name + ", WebSocket"}
	client, err := tidewire.New(tidewire.Config{
		Nodes: []string{d.url}, HTTPClient: &http.Client{Transport: d.transport(from, false)}, BackoffMax: time.Second,
		OnState: func(s tidewire.State) {
			if !s.Connected {
				w.lost.Add(1)
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var reader sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		reader.Wait()
		_ = client.Close()
	})
	subscribing, done := context.WithTimeout(ctx, waitTime)
	defer done()
	sub, err := client.Subscribe(subscribing, subject, tidewire.SubOptions{})
	if err != nil {
		t.Fatalf("%s: %v", w.name, err)
	}
	reader.Go(func() {
		for item, err := range sub.All(ctx) {
			switch item := item.(type) {
			case *tidewire.Record:
				err = w.take(string(item.Value()))
			case *tidewire.Gap:
				err = fmt.Errorf("%s: a gap: %+v", w.name, item)
			}
			if err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})
	return w
}

// stream subscribes as a browser's EventSource does: it connects again when a connection ends, and
// gives up for good after any status but 200.
func (d *door) stream(t *testing.T, subject, from string) *watcher {
	t.Helper()
	w := &watcher{name: d.name + ", SSE"}
	client := &http.Client{Transport: d.transport(from, true)}
	ctx, cancel := context.WithCancel(context.Background())
	var reader sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		reader.Wait()
		client.CloseIdleConnections()
	})
	open := make(chan struct{})
	opened := sync.OnceFunc(func() { close(open) })
	reader.Go(func() {
		last := ""
		for ctx.Err() == nil {
			err := w.events(ctx, client, d.url+"sse?subject="+url.QueryEscape(subject), &last, opened)
			if err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
			w.lost.Add(1)
			time.Sleep(100 * time.Millisecond)
		}
	})
	select {
	case <-open:
	case <-time.After(waitTime):
		t.Fatalf("%s: the stream does not become live", w.name)
	}
	return w
}

// events reads the events of one connection. It returns an error if an EventSource would give up,
// or if a record is missing or repeated.
func (w *watcher) events(ctx context.Context, client *http.Client, address string, last *string, opened func()) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "text/event-stream")
	if *last != "" {
		req.Header.Set("Last-Event-ID", *last)
	}
	res, err := client.Do(req)
	if err != nil {
		return nil // it would try again
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(res.Body, 1000))
		return fmt.Errorf("%s: an EventSource gives up at %s: %s", w.name, res.Status, body)
	}
	var name, data string
	for in := bufio.NewScanner(res.Body); in.Scan(); {
		field, value, _ := strings.Cut(in.Text(), ":")
		value = strings.TrimPrefix(value, " ")
		switch field {
		case "id":
			*last = value
		case "event":
			name = value
		case "data":
			data = value
		case "":
			switch name {
			case "live":
				opened()
			case "gap":
				return fmt.Errorf("%s: a gap: %s", w.name, data)
			case "msg":
				var m struct{ Data json.RawMessage }
				if err := json.Unmarshal([]byte(data), &m); err != nil {
					return err
				}
				if err := w.take(string(m.Data)); err != nil {
					return err
				}
			}
			name = ""
		}
	}
	return nil
}

// ask sends a request until the answer has status 200, and returns the answer. A node may answer
// 503 if the machine stands still for long. A publish is repeated with the same idempotency key.
func ask(t *testing.T, client *http.Client, method, address, body string) (answer []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	eventually(t, "an answer to "+address, func() bool {
		req, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Idempotency-Key", address+" "+body)
		req.Header.Set("Tidewire-Header-order_id", "7")
		req.Header.Set("Tidewire-Header-a.b", "8")
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = res.Body.Close() }()
		if answer, err = io.ReadAll(res.Body); err != nil {
			t.Fatal(err)
		}
		if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("%s: %s %.300s", address, res.Status, answer)
		}
		return res.StatusCode == http.StatusOK
	})
	return answer
}
