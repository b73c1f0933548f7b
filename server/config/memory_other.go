//go:build !linux

package config

// machineMemory is unknown on other systems: set TIDEWIRE_CACHE_BYTES there.
func machineMemory() int64 { return 0 }
