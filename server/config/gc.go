package config

import (
	"os"
	"runtime/debug"
)

// LimitMemory sets the garbage collector's memory limit, unless GOMEMLIMIT is set. Without a limit the heap
// outside the cache's records grows to twice its live data before it is collected (see package gcpacer). Large indexes
// or many connections would then get the process killed.
//
// The limit is four fifths of the memory of the container, the service or the machine, or 1.25 times the cache's
// budget if that is more. The last fifth is for the kernel: sockets, and the pages of the states' files. If the
// memory is unknown, the limit is twice that budget and 256 MiB.
//
// Only main should call this, because the limit is for the whole process.
func (c *Config) LimitMemory() {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	limit := 2*c.CacheBytes + 256<<20
	if total := memory(); total > 0 {
		limit = max(total/5*4, c.CacheBytes+c.CacheBytes/4)
	}
	debug.SetMemoryLimit(limit)
}
