package nodetest

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// A Meter forwards connections of clients to a node, and counts the bytes that the node sends.
type Meter struct {
	Addr  string
	Bytes atomic.Int64
}

// Measure starts a Meter for the node at an address. It stops when the test ends.
func Measure(t testing.TB, node string) *Meter {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &Meter{Addr: ln.Addr().String()}
	var pairs sync.WaitGroup
	pairs.Go(func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return // closed
			}
			pairs.Go(func() { m.copy(client, node) })
		}
	})
	t.Cleanup(func() {
		_ = ln.Close()
		pairs.Wait() // tests stop their clients before this cleanup runs
	})
	return m
}

func (m *Meter) copy(client net.Conn, node string) {
	defer func() { _ = client.Close() }()
	server, err := net.Dial("tcp", node)
	if err != nil {
		return // the client notices that its connection was closed
	}
	var sent sync.WaitGroup
	sent.Go(func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	})
	_, _ = io.Copy(io.MultiWriter(client, m), server)
	_ = client.Close()
	sent.Wait()
}

// Write counts the bytes.
func (m *Meter) Write(p []byte) (int, error) {
	m.Bytes.Add(int64(len(p)))
	return len(p), nil
}
