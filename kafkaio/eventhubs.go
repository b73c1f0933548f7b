package kafkaio

import (
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
)

// Azure Event Hubs speaks Kafka's protocol, but has other limits. The facts are from
// Microsoft's recommended configurations and its troubleshooting guide for Kafka clients.
const (
	// eventHubsRequestBytes is the recommended size limit of a request. Event Hubs closes the
	// connection at 1,046,528 bytes, so a larger request would be retried without end.
	eventHubsRequestBytes = 1_000_000
	// eventHubsTimeout is the least that Event Hubs may take to answer, whatever a request says. It
	// delays its answers to enforce the throughput limit.
	eventHubsTimeout = 20 * time.Second
	// eventHubsMetadata is its offset.metadata.max.bytes.
	eventHubsMetadata = 1024
	// batchOverhead covers the header of a batch and its entry in a request, without the topic's name.
	batchOverhead = 80
)

// fitsRequest reports whether the brokers accept a request with batches of this size.
func (p *Producer) fitsRequest(bytes int) bool {
	return bytes <= eventHubsRequestBytes || !p.cfg.Client.IsEventHubs()
}

// requestTimeout returns how long a broker may take to write the batches of a request.
func (p *Producer) requestTimeout() time.Duration {
	if p.cfg.Client.IsEventHubs() {
		return max(p.cfg.RequestTimeout, eventHubsTimeout)
	}
	return p.cfg.RequestTimeout
}

// kafkaCode returns Kafka's error code for that of a produce response. Event Hubs reports exceeded
// throughput as a policy violation, which in Kafka is permanent.
func (p *Producer) kafkaCode(code int16) int16 {
	if kafka.Error(code) == kafka.PolicyViolation && p.cfg.Client.IsEventHubs() {
		return int16(errThrottlingQuota)
	}
	return code
}

// fitCommit returns a commit whose metadata the brokers accept.
func fitCommit(client *Client, o bridge.CommitOffset) bridge.CommitOffset {
	if client.IsEventHubs() {
		return bridge.ShortenCommit(o, eventHubsMetadata)
	}
	return o
}
