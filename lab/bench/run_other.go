//go:build !linux

package bench

import (
	"context"
	"errors"
	"io"
)

// errLinux is the error on all other systems.
var errLinux = errors.New("the bench is for Linux: it needs epoll, /proc and sched_setaffinity")

// Run returns an error, because the bench needs Linux.
func Run(context.Context, Options) (*Report, error) { return nil, errLinux }

// FloorOptions are the flags of the floor program.
type FloorOptions struct {
	Listen string
	Size   int
	Keys   int
}

// Worker returns an error, because the bench needs Linux.
func Worker(context.Context, io.Reader, io.Writer) error { return errLinux }

// Floor returns an error, because the bench needs Linux.
func Floor(context.Context, FloorOptions, io.Reader, io.Writer) error { return errLinux }
