//go:build !linux

package attack

import (
	"context"
	"errors"
	"io"
)

var errLinux = errors.New("attacks run only on Linux")

type attacker struct{}

// All returns no attacks on this system.
func All() []Attack { return nil }

// An Ear records nothing on this system.
type Ear struct{}

// Listen returns an error on this system.
func Listen(string, ...string) (*Ear, error) { return nil, errLinux }

// Stop returns nothing.
func (*Ear) Stop() [][]byte { return nil }

// Run returns an error on this system.
func Run(context.Context, string, io.Writer) error { return errLinux }
