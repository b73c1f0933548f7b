// Package freeport finds free ports on the loopback interface. It is for servers whose port must be
// known in advance, or must still be free after a restart. Tests, local benchmarks and fault runs
// start such servers.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
)

// These ports are below the range from which kernels choose ports for outgoing connections (from
// 32768 on Linux, 49152 elsewhere). Such a connection could otherwise take a port while its server
// is not listening.
const (
	lowest = 15000
	above  = 30000
)

// Take returns n different ports of 127.0.0.1 on which nothing listens. A process never gets the
// same port twice, unless it releases it. On Linux, other processes do not get it either while this one lives, so programs
// that run at the same time do not disturb each other. Any goroutine may call it.
func Take(n int) ([]int, error) { return reserve(n, lowest, above) }

// Release gives back a port from Take. On Linux each costs a file descriptor until then.
func Release(port int) {
	taken.Lock()
	defer taken.Unlock()
	if mark := taken.ports[port]; mark != nil {
		_ = mark.Close()
	}
	delete(taken.ports, port)
}

// Listen listens on a port from Take. It is for callers that will close the listener and listen
// there again. Any goroutine may call it.
func Listen() (net.Listener, error) {
	ports, err := Take(1)
	if err != nil {
		return nil, err
	}
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", ports[0]))
}

var taken = struct {
	sync.Mutex
	ports map[int]net.Listener // nil where ports are not reserved between processes
}{ports: map[int]net.Listener{}}

func reserve(n, from, to int) (ports []int, err error) {
	taken.Lock()
	defer taken.Unlock()
	port := from + rand.IntN(to-from)
	for range to - from {
		if len(ports) == n {
			break
		}
		if free(port) {
			ports = append(ports, port)
		}
		if port++; port == to {
			port = from
		}
	}
	if len(ports) < n {
		return nil, errors.New("no free ports on 127.0.0.1")
	}
	return ports, nil
}

// free reports whether a port is free, and reserves it. The caller holds taken's lock.
func free(port int) bool {
	if _, ours := taken.ports[port]; ours {
		return false
	}
	var mark net.Listener
	if runtime.GOOS == "linux" {
		// The port itself must stay free for the server. So reserve a name for it, that of an
		// abstract Unix socket: only one process can listen there, and the kernel releases the name
		// when that process ends, even if it is killed.
		var err error
		if mark, err = net.Listen("unix", fmt.Sprintf("@tidewire-port-%d", port)); err != nil {
			return false
		}
	}
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err == nil {
		err = l.Close()
	}
	if err != nil {
		if mark != nil {
			_ = mark.Close()
		}
		return false
	}
	taken.ports[port] = mark
	return true
}
