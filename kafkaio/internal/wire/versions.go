package wire

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/segmentio/kafka-go/protocol"
)

// versionRange has the versions of a request that one side supports.
type versionRange struct{ min, max int16 }

// ownRequests are the requests that this package encodes itself, with the versions that it
// supports. The oldest Fetch and Metadata are the newest of Azure Event Hubs. ListOffsets 4 requires
// Kafka 2.1, and Kafka's own clients go back no further since 4.0. Redpanda up to 25.3 has nothing
// newer than Fetch 11, ListOffsets 4 and Metadata 8. The newest versions exist since Kafka 3.1.
var ownRequests = map[protocol.ApiKey]versionRange{
	protocol.Fetch:       {fetchMin, fetchByID},
	protocol.ListOffsets: {4, listOffsetsLargest},
	protocol.Metadata:    {metadataMin, metadataMax},
	// Optional: a Kafka before 2.3 is treated as one without leader epochs.
	protocol.OffsetForLeaderEpoch: {epochEndVersion, epochEndVersion},
}

// versionsOf returns the versions of a request that we support.
func versionsOf(key protocol.ApiKey) versionRange {
	if r, ok := ownRequests[key]; ok {
		return r
	}
	return versionRange{key.MinVersion(), key.MaxVersion()}
}

// VersionError: a broker and this program have no common version of a request.
type VersionError struct {
	Key                  protocol.ApiKey
	OursMin, OursMax     int16
	BrokerMin, BrokerMax int16 // both -1: the broker does not know the request
	EventHubs            bool  // the broker seems to be Azure Event Hubs
}

func (e *VersionError) Error() string {
	old := ""
	if e.BrokerMax < e.OursMin {
		old = " (Kafka 2.1 or newer is needed)"
	}
	if e.EventHubs {
		old = " (this seems to be Azure Event Hubs, which lacks a request that is needed: copy its topics to a Kafka, with MirrorMaker for example)"
	}
	if e.BrokerMax < 0 {
		return fmt.Sprintf("the broker does not support %v requests%s", e.Key, old)
	}
	return fmt.Sprintf("no common version of %v: the broker has v%d to v%d, this program v%d to v%d%s",
		e.Key, e.BrokerMin, e.BrokerMax, e.OursMin, e.OursMax, old)
}

// Ping sends a request that only needs an answer. Quotas apply to it too, and the throttle time is
// at the end of the answer.
func (w *Conn) Ping(ctx context.Context) error {
	body, err := w.do(ctx, protocol.ApiVersions, 1, false, 0, func(*writer) {})
	if err == nil && len(body) >= 4 {
		throttle := reader{b: body[len(body)-4:]}
		w.mute(time.Duration(throttle.i32()) * time.Millisecond)
	}
	return err
}

// IsEventHubs reports whether the broker that c has connected to last seems to be Azure Event Hubs,
// whose limits differ from Kafka's.
func (c *Client) IsEventHubs() bool { return c.eventHubs.Load() || c.azureID.Load() }

// LearnClusterID recognises Azure Event Hubs whatever its versions are: its cluster id is the host name
// of the namespace.
func (c *Client) LearnClusterID(id string) {
	c.azureID.Store(eventHubsID.MatchString(id))
}

var eventHubsID = regexp.MustCompile(`(?i)\.servicebus\.(windows\.net|usgovcloudapi\.net|chinacloudapi\.cn)$`)

// isEventHubs recognises Azure Event Hubs by the agreed versions: it supports new versions of
// ListOffsets, but for Fetch only those of Kafka 1.0. No release of Kafka does that.
func isEventHubs(versions map[protocol.ApiKey]int16) bool {
	return versions[protocol.Fetch] == fetchMin && versions[protocol.ListOffsets] >= 4
}
