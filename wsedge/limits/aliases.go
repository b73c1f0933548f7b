package limits

import "github.com/tidewire/tidewire/internal/limiter"

// These aliases keep the names under which earlier releases exported the limiters.
type (
	// A Rate is a rate limiter with a burst.
	Rate = limiter.Rate
	// Rates has a Rate for each key.
	Rates[K comparable] = limiter.Rates[K]
	// PerKey has a value for each key, and evicts idle values.
	PerKey[K comparable, V any] = limiter.PerKey[K, V]
	// Slots is a concurrency limit that refuses instead of waiting.
	Slots = limiter.Slots
)
