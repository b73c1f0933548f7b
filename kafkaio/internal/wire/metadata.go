package wire

import (
	"context"
	"net"
	"strconv"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"

	"github.com/tidewire/tidewire/bridge"
)

// Metadata, versions 5 to 12 (see versions.go). It has leader epochs since version 7 and topic
// ids since version 10. The encoding is flexible since version 9.
//
// Before version 9 (Kafka 2.4), the epoch may be outdated for as long as a reassignment runs, and the leader then
// refuses requests that have it (KAFKA-9212). So it must not be sent, and Kafka's own client does not send it either.
const (
	metadataMin            = 5
	metadataEpochs         = 7
	metadataReliableEpochs = 9
	metadataIDs            = 10
	metadataMax            = 12
)

// provisionalClusterID is what older versions of Redpanda report until a new cluster has its id.
const provisionalClusterID = "redpanda.initializing"

// ClusterMeta is the answer to a metadata request.
type ClusterMeta struct {
	ClusterID string           // empty if the broker names none
	Brokers   map[int32]string // address by node id
	Topics    []TopicAnswer
}

// TopicAnswer is a topic in a ClusterMeta.
type TopicAnswer struct {
	Name       string
	ID         bridge.TopicID
	Code       int16
	Internal   bool
	Partitions []PartitionAnswer
	operations int32 // a bit for each that our user may do; 0: Kafka does not say
}

// PartitionAnswer is a partition in a TopicAnswer.
type PartitionAnswer struct {
	Index  int32
	code   int16
	Leader int32 // node id; -1: none
	Epoch  int32 // -1: the broker does not say
	// MayBeOutdated means that the leader may have a later epoch. This one can order answers, but must not be sent.
	MayBeOutdated bool
}

// Metadata asks for topics by name, or for all if names is nil. It never creates a topic.
func (w *Conn) Metadata(ctx context.Context, names []string) (ClusterMeta, error) {
	return w.metadata(ctx, names, false)
}

// UsesZooKeeper reports whether the broker gets its metadata from a controller that uses ZooKeeper. Only such
// brokers accept that controller's requests.
func (w *Conn) UsesZooKeeper() bool {
	_, accepts := w.versions[protocol.UpdateMetadata]
	return accepts
}

// MayWrite asks which of the topics our user may write to. The answer lacks those for which Kafka
// does not say, as before Apache Kafka 2.3 (KIP-430).
func (w *Conn) MayWrite(ctx context.Context, names []string) (map[string]bool, error) {
	m, err := w.metadata(ctx, names, true)
	may := make(map[string]bool)
	for _, t := range m.Topics {
		if t.operations != 0 {
			may[t.Name] = t.operations&(1<<kafka.ACLOperationTypeWrite|1<<kafka.ACLOperationTypeAll) != 0
		}
	}
	return may, err
}

func (w *Conn) metadata(ctx context.Context, names []string, operations bool) (ClusterMeta, error) {
	version := w.versions[protocol.Metadata]
	flexible := version >= 9
	body, err := w.do(ctx, protocol.Metadata, version, flexible, 0, func(e *writer) {
		encodeMetadata(e, version, names, operations)
	})
	if err != nil {
		return ClusterMeta{}, err
	}
	return decodeMetadata(body, version)
}

func encodeMetadata(e *writer, version int16, names []string, operations bool) {
	flexible := version >= 9
	switch {
	case names == nil && flexible:
		e.b = append(e.b, 0) // null
	case names == nil:
		e.i32(-1)
	case flexible:
		e.compactLen(len(names))
	default:
		e.i32(int32(len(names)))
	}
	for _, name := range names {
		if !flexible {
			e.str(name)
			continue
		}
		if version >= metadataIDs {
			e.b = append(e.b, make([]byte, 16)...)
		}
		e.compactStr(name)
		e.tags()
	}
	e.bool(false) // allow_auto_topic_creation
	if version >= 8 && version <= 10 {
		e.bool(false) // include_cluster_authorized_operations
	}
	if version >= 8 {
		e.bool(operations) // include_topic_authorized_operations
	}
	if flexible {
		e.tags()
	}
}

func decodeMetadata(body []byte, version int16) (ClusterMeta, error) {
	d := versionedReader{reader: reader{b: body}, flexible: version >= 9}
	m := ClusterMeta{Brokers: map[int32]string{}}
	d.i32() // throttle
	for n := d.array(10); n > 0 && d.err == nil; n-- {
		id, host, port := d.i32(), d.string(), d.i32()
		d.string() // rack
		d.end()
		m.Brokers[id] = net.JoinHostPort(host, strconv.Itoa(int(port)))
	}
	m.ClusterID = d.string()
	if m.ClusterID == provisionalClusterID {
		m.ClusterID = ""
	}
	d.i32() // controller
	for n := d.array(9); n > 0 && d.err == nil; n-- {
		t := TopicAnswer{Code: d.i16(), Name: d.string()}
		if version >= metadataIDs {
			copy(t.ID[:], d.next(16))
		}
		t.Internal = d.i8() != 0
		for p := d.array(17); p > 0 && d.err == nil; p-- {
			a := PartitionAnswer{code: d.i16(), Index: d.i32(), Leader: d.i32(), Epoch: -1}
			if version >= metadataEpochs {
				a.Epoch, a.MayBeOutdated = d.i32(), version < metadataReliableEpochs
			}
			for range 3 { // replicas, in sync, offline
				d.next(4 * d.array(4))
			}
			d.end()
			t.Partitions = append(t.Partitions, a)
		}
		if version >= 8 {
			t.operations = max(0, d.i32())
		}
		d.end()
		if d.err == nil {
			m.Topics = append(m.Topics, t)
		}
	}
	if version >= 8 && version <= 10 {
		d.i32() // operations
	}
	d.end()
	return m, d.err
}

// TopicMissing is the error code for a topic that a broker does not know.
const TopicMissing = int16(kafka.UnknownTopicOrPartition)
