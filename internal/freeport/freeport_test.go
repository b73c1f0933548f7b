package freeport

import (
	"fmt"
	"net"
	"runtime"
	"testing"
)

// A port is not returned if something listens on it, or if this process or another one has reserved
// it.
func TestNoPortIsGivenTwice(t *testing.T) {
	const from, to = 11100, 11106 // no other test uses these
	t.Cleanup(func() {            // for -count
		for port, mark := range taken.ports {
			if delete(taken.ports, port); mark != nil {
				_ = mark.Close()
			}
		}
	})
	if runtime.GOOS == "linux" {
		mark, err := net.Listen("unix", fmt.Sprintf("@tidewire-port-%d", from)) // as another process would
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = mark.Close() }()
	}
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", from+1))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	seen := map[int]bool{from: runtime.GOOS == "linux", from + 1: true}
	for {
		ports, err := reserve(1, from, to)
		if err != nil {
			break
		}
		if seen[ports[0]] {
			t.Fatalf("port %d was returned, but is in use", ports[0])
		}
		seen[ports[0]] = true
	}
	if len(seen) != to-from {
		t.Errorf("returned: %v", seen)
	}
	if ports, err := reserve(1, from, to); err == nil {
		t.Errorf("no port is free, but %v were returned", ports)
	}
}

// A bench that kept each port's descriptor had too few for its clients after a hundred clusters.
func TestReleaseClosesTheDescriptor(t *testing.T) {
	ports, err := Take(1)
	if err != nil {
		t.Fatal(err)
	}
	mark := taken.ports[ports[0]]
	Release(ports[0])
	if _, kept := taken.ports[ports[0]]; kept || mark != nil && mark.Close() == nil {
		t.Error("the port is still reserved")
	}
}
