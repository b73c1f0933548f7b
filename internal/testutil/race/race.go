// Package race lets a test do less under the race detector, which makes it ten times slower. The
// detector finds a race from the order of two accesses, so it needs each path once, not sizes or
// repetitions. `make test` runs the same test in full.
package race

// Less returns usual, or little if the race detector is on.
func Less[T any](usual, little T) T {
	if Enabled {
		return little
	}
	return usual
}
