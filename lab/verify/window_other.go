//go:build !linux

package verify

import "net"

// raiseWindowClamp does nothing, because only Linux has the socket option TCP_WINDOW_CLAMP.
func raiseWindowClamp(net.Conn, int) {}
