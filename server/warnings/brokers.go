package warnings

import (
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
)

// OfBrokers returns a warning for each broker that cannot serve all who read older records. The node's own limits are
// left to tidewire_limited_total, because a faster broker would not help there.
func OfBrokers(brokers []fetchqueue.BrokerStatus) (all []port.TopicWarning) {
	for _, b := range brokers {
		if !b.LimitsReaders {
			continue
		}
		message := fmt.Sprintf("Kafka broker %s serves older records more slowly than clients ask for them (fetches at a time: %d, waiting: %d, searches refused since the start: %d). "+
			"Check its disks, its tiered storage, its limits of connections and quotas, and this node's CPU. Or raise TIDEWIRE_CACHE_TTL so that fewer clients need it",
			b.Addr, b.Width, b.Waiting, b.Refusals)
		all = append(all, port.TopicWarning{Kind: port.ProblemSlowBroker, Key: b.Addr, Message: message})
	}
	return all
}
