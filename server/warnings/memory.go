package warnings

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// nearlyFull is the percentage of their limit from which a node warns of its indexes. The alarm in
// deploy/prometheus/alerts.yml has the same.
const nearlyFull = 80

// memoryWarnings names the topics whose indexes do not fit. If there are none, it names the one that is refused
// next, provided that the memory is nearly full.
func (w *Watcher) memoryWarnings() (all []port.TopicWarning) {
	memory := w.Bridge.IndexMemory()
	topics := w.Bridge.StateTopics()
	warn := func(topic, key, what string) {
		all = append(all, port.TopicWarning{Topic: topic, Kind: port.ProblemMemory, Key: key, Message: what + ": " + w.memoryAdvice(memory.Advised)})
	}
	for _, t := range topics {
		if t.Message != "" {
			warn(t.Topic, "refused", fmt.Sprintf("%s refuses the lists of %s, because its indexes need about %d MiB and may take %d MiB",
				w.Config.NodeID, t.Topic, mebibytes(memory.Needed), mebibytes(memory.Limit)))
		}
	}
	if len(all) == 0 && len(topics) > 0 && 100*memory.Needed >= nearlyFull*memory.Limit {
		largest := slices.MaxFunc(topics, func(a, b port.StateTopic) int { return cmp.Compare(a.Bytes, b.Bytes) })
		warn(largest.Topic, "nearly full", fmt.Sprintf("the indexes of %s take %d%% of their %d MiB, and at 100%% it will refuse the lists of %s",
			w.Config.NodeID, 100*memory.Needed/memory.Limit, mebibytes(memory.Limit), largest.Topic))
	}
	return all
}

// memoryAdvice says how to give the cache a budget.
func (w *Watcher) memoryAdvice(cacheBytes int64) string {
	memory, byDefault := w.Config.MemoryFor(cacheBytes)
	if byDefault {
		return fmt.Sprintf("give the node %d MiB of memory", mebibytes(memory))
	}
	return fmt.Sprintf("set TIDEWIRE_CACHE_BYTES=%dMiB, on a node with at least %d MiB of memory", mebibytes(cacheBytes), mebibytes(memory))
}

// mebibytes rounds up.
func mebibytes(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }
