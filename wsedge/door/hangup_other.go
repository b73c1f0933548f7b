//go:build !linux

package door

import "net"

func hasHungUp(net.Conn) bool { return false }
