package config

import "fmt"

// maxCachePercent is the largest share of the node's memory that leaves enough for connections and Raft.
const maxCachePercent = 60

// oversizedCache finds a cache that the node's memory cannot hold. The node runs well until the cache has filled, so
// nothing else shows this mistake in time. total is 0 if the memory is unknown.
func (s *misconfigurations) oversizedCache(cacheBytes, total int64) {
	limit := total / 100 * maxCachePercent
	if total == 0 || cacheBytes <= limit {
		return
	}
	effect := "leaves too little for connections and Raft"
	if cacheBytes > total {
		effect = "does not fit, and the node runs out of memory when it fills"
	}
	remedy := fmt.Sprintf("Lower TIDEWIRE_CACHE_BYTES to at most %dMiB, which is %d%% of the memory, or give the node more", limit>>20, maxCachePercent)
	s.add("TIDEWIRE_CACHE_BYTES", remedy, "this machine or container has %d MiB of memory, so a cache of %d MiB %s", total>>20, cacheBytes>>20, effect)
}
