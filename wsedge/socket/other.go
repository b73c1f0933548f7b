//go:build !linux

package socket

import (
	"errors"
	"net"
	"syscall"
	"time"
)

// On other systems each connection has a goroutine that waits for reads, and writes have their own
// goroutine, which may block. The system alone decides how much it buffers for a client, and when
// it gives up an unplugged one.

const (
	CanTry     = false
	MaxBuffers = 1024
)

var ErrNothing = errors.New("nothing to read")

type Waiter interface{ Wake() }

type Poller struct{}

func (*Poller) Watch(*Conn) bool { return false }
func (*Poller) Close()           {}

type Polled struct{ net.Conn }

func (*Polled) Try(bool)             {}
func (*Polled) WaitRead(Waiter) bool { return false }

type Writer struct{}

func (*Writer) Init()                              {}
func (*Writer) Add([]byte)                         {}
func (*Writer) Reset()                             {}
func (*Writer) Write(syscall.RawConn) (int, error) { return 0, errors.ErrUnsupported }

func WaitWritable(syscall.RawConn) error { return errors.ErrUnsupported }

func LimitUnsent(net.Conn, int)              {}
func AckNow(net.Conn)                        {}
func SetUserTimeout(net.Conn, time.Duration) {}
