package rig

import (
	"fmt"
	"os/exec"
	"sync"

	"github.com/tidewire/tidewire/internal/freeport"
)

// Driver is the name of the host on which this process runs.
const Driver = "driver"

// A Network decides where processes run and how they reach each other. The names of hosts are n1…
// for voters, e1… for edge nodes, and Driver for this process. Any goroutine may call its methods.
type Network interface {
	// Command returns a command that runs on a host.
	Command(host, path string, args ...string) *exec.Cmd
	// Listen returns the address on which a process on the host must listen, so that others can
	// connect to the address from Dial.
	Listen(host string, port int) (string, error)
	// Dial returns the address at which a process on host from reaches a port of host to.
	Dial(from, to string, port int) (string, error)
}

// Loopback runs all hosts on this machine. Each port of a host is a free port of 127.0.0.1, which
// stays the same. The zero value is ready to use.
type Loopback struct {
	mu    sync.Mutex
	addrs map[string]string // by "host:port"
	ports []int
}

func (*Loopback) Command(_, path string, args ...string) *exec.Cmd {
	return exec.Command(path, args...)
}

func (l *Loopback) Listen(host string, port int) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := fmt.Sprintf("%s:%d", host, port)
	if l.addrs[key] == "" {
		free, err := freeport.Take(1)
		if err != nil {
			return "", err
		}
		if l.addrs == nil {
			l.addrs = map[string]string{}
		}
		l.addrs[key] = fmt.Sprintf("127.0.0.1:%d", free[0])
		l.ports = append(l.ports, free[0])
	}
	return l.addrs[key], nil
}

// Release gives back the ports, when no node will start again.
func (l *Loopback) Release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, port := range l.ports {
		freeport.Release(port)
	}
	l.addrs, l.ports = nil, nil
}

func (l *Loopback) Dial(_, to string, port int) (string, error) { return l.Listen(to, port) }
