//go:build !linux

package faults

import "errors"

func newNetns() (Network, error) { return nil, errors.New("network namespaces are Linux's") }
