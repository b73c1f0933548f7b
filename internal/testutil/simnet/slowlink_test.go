package simnet

import (
	"io"
	"testing"
	"time"
)

// The tests that use a slow link would still pass if it were fast, so its rates are checked here.
func TestSlowLink(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		listener, err := Of(t).Process("node").Listen("tcp", ":0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		link := &SlowLink{UplinkRate: 5000}
		client, err := link.Dial(t.Context(), listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		node, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		transfer := func(from io.Writer, to io.Reader, want time.Duration) {
			t.Helper()
			began, data := time.Now(), make([]byte, 10_000)
			if _, err := from.Write(data); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(to, data); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began).Round(10 * time.Millisecond); took != want {
				t.Errorf("10,000 bytes took %v, want %v", took, want)
			}
		}
		transfer(client, node, 2*time.Second)
		transfer(node, client, 0)
		link.Set(1000, 3*time.Second)
		transfer(node, client, 13*time.Second)
	})
}
