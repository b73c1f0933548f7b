package port

// NodeStatus is a node's report about itself at /status. The JSON field names are part of the
// interface.
type NodeStatus struct {
	Node          NodeID              `json:"node"`
	Role          string              `json:"role,omitempty"`   // "edge"; empty: it has a vote
	Source        NodeID              `json:"source,omitempty"` // the voter that an edge follows
	Edges         int                 `json:"edges,omitempty"`  // how many follow this voter
	Version       string              `json:"version"`
	Formats       FormatStatus        `json:"formats"`
	UptimeSeconds int64               `json:"uptime_seconds"`
	Ready         bool                `json:"ready"`
	NotReady      []string            `json:"not_ready,omitempty"` // why not
	Away          string              `json:"away,omitempty"`      // why it sends its clients to other nodes, such as "isolated"
	Connections   int64               `json:"connections"`
	Subscriptions int64               `json:"subscriptions"`
	Blocked       int64               `json:"blocked"`                 // connections that take no data
	Waiting       map[string]int64    `json:"waiting,omitempty"`       // connections and requests, by what they wait for; nil: the node's version has none
	Client        string              `json:"client"`                  // where its clients connect
	Console       string              `json:"console,omitempty"`       // Console is the URL of its admin port.
	ClusterPort   string              `json:"cluster_port,omitempty"`  // how it is protected; INSECURE if it is not
	Open          []string            `json:"open,omitempty"`          // parts of its configuration that are open, probably by mistake
	KafkaCluster  string              `json:"kafka_cluster,omitempty"` // the id of the Kafka that it belongs to
	Kafka         *KafkaStatus        `json:"kafka,omitempty"`         // nil: the node is starting, or its version has none
	Cache         CacheStatus         `json:"cache"`
	Counters      *Counters           `json:"counters,omitempty"`
	Groups        []GroupStatus       `json:"groups"`
	Partitions    []PartitionStatus   `json:"partitions"`
	State         []StateTopic        `json:"state,omitempty"`      // topics of which clients can get the newest record of each key
	NotServed     []NotServed         `json:"not_served,omitempty"` // configured topics that Kafka lacks or hides, and topics with partitions that cannot be read
	Warnings      []TopicWarning      `json:"warnings,omitempty"`
	Unlisted      []Unlisted          `json:"unlisted,omitempty"`
	Differs       []DifferentSettings `json:"differs,omitempty"` // the voters whose settings are not this node's
}

// DifferentSettings names the variables that another node has set in another way. It has no values.
type DifferentSettings struct {
	Node     NodeID   `json:"node"`
	Settings []string `json:"settings"`
}

// WhyEmptyArray is how a mapping explains a record that is meant for nobody.
const WhyEmptyArray = "the array is empty"

// Unlisted counts the records of a topic or mapping that are in nobody's list for one reason.
type Unlisted struct {
	Topic   string `json:"topic"`
	Reason  string `json:"reason"`
	Records int64  `json:"records"`
	// Partition and Offset say where the last of them is in Kafka, and Message what is wrong with it.
	Partition int32  `json:"partition"`
	Offset    Offset `json:"offset"`
	Message   string `json:"message"`
	Warns     bool   `json:"warns"` // lists may still lack such records by mistake
}

// TopicWarning is about a topic that is served, but probably not as its operator wants.
type TopicWarning struct {
	Topic   string `json:"topic"`   // empty for an operation against Kafka that keeps failing, and for what concerns clients or their tokens
	Message string `json:"message"` // what is wrong, and what to do about it

	Kind ProblemKind `json:"kind,omitempty"`
	// Key tells the warnings of one topic and kind apart. It is needed only if Message varies while its cause stays.
	Key string `json:"key,omitempty"`
	// Seconds is how long the node has had the warning. It is 0 unless the node times it, as it does for refused clients.
	Seconds int64 `json:"seconds,omitempty"`
}

// NotServed is a configured topic, or a regular expression between slashes, of which clients get no
// records, or not those of all partitions.
type NotServed struct {
	Topic   string `json:"topic"`
	Message string `json:"message"` // why, and what to do about it

	Kind ProblemKind `json:"kind,omitempty"`
}

// StateTopic describes the index of a topic's keys.
type StateTopic struct {
	Topic     string  `json:"topic"`
	Keys      int64   `json:"keys"`
	Bytes     int64   `json:"bytes"`
	Room      int64   `json:"room"`                // by how many bytes it may grow, unless other indexes take them
	Needs     int64   `json:"needs,omitempty"`     // about how many bytes it would have, if it does not fit
	Waiting   int     `json:"waiting,omitempty"`   // partitions whose index is not built yet
	Seconds   float64 `json:"seconds,omitempty"`   // how long building took
	Message   string  `json:"message,omitempty"`   // why there is no index although there should be one
	Percent   int     `json:"percent,omitempty"`   // how much of it is built, while partitions wait
	Scattered int64   `json:"scattered,omitempty"` // keys that have records in several partitions
	Tied      int64   `json:"tied,omitempty"`      // those of them whose newest records have the same timestamp
	Unlisted  int64   `json:"unlisted,omitempty"`  // current rows of a mapping's source that have no subject
	// The copy of the records is for a topic and all its mappings. Only the first of them names it.
	DiskBytes int64  `json:"disk_bytes,omitempty"`
	NoCopy    string `json:"no_copy,omitempty"` // why a voter has none, so that lists come from Kafka
}

// FormatStatus has the versions of the formats that nodes exchange (replication/version.go). A
// build that does not report them uses version 1 of each.
type FormatStatus struct {
	Wire       int `json:"wire"`        // over the cluster port
	OldestWire int `json:"oldest_wire"` // the oldest compatible version
	Entry      int `json:"entry"`       // of the Raft log
	Snapshot   int `json:"snapshot"`
}

// Counters count a node's work since it started. Their differences are rates. Every node counts
// each record that the cluster reads, but only its own clients' messages, publishes and
// connections.
type Counters struct {
	Records        int64 `json:"records"`         // committed by the cluster and put into this node's cache
	RecordBytes    int64 `json:"record_bytes"`    // of their keys and values
	Delivered      int64 `json:"delivered"`       // messages written to subscribers
	DeliveredBytes int64 `json:"delivered_bytes"` // their bytes, frame headers included
	Publishes      int64 `json:"publishes"`       // acked
	NotPublished   int64 `json:"not_published"`   // publishes that were refused or failed
	SlowCloses     int64 `json:"slow_closes"`     // connections closed with 4008

	// These sum up the time since Kafka's timestamp for a sample of the records, when they are cached and delivered.
	RecordAgeMillis     int64 `json:"record_age_ms"`
	RecordAgeSamples    int64 `json:"record_age_samples"`
	DeliveredAgeMillis  int64 `json:"delivered_age_ms"`
	DeliveredAgeSamples int64 `json:"delivered_age_samples"`
}

// CacheStatus is the state of a node's cache, in bytes.
type CacheStatus struct {
	Bytes   int64       `json:"bytes"`
	Budget  int64       `json:"budget"`
	Records int64       `json:"records"`
	Indexes IndexMemory `json:"indexes,omitzero"`
	// ReachSeconds is how far back the cache has the records of all partitions, except those of mappings with state. It
	// is nil if the cache is empty, or if the node's version does not say.
	ReachSeconds *int64 `json:"reach_seconds,omitempty"`
	// Filling counts the partitions whose older records the node is still reading.
	Filling int `json:"filling,omitempty"`
}

// IndexMemory says how much of the cache's budget the indexes of all states take, in bytes.
type IndexMemory struct {
	Bytes int64 `json:"bytes"`
	Limit int64 `json:"limit"`
	// Needed leaves out deleted keys that can make room, and includes an estimate for indexes that do not fit.
	Needed int64 `json:"needed"`
	// Advised is a budget of the cache in which what is needed has room to grow.
	Advised int64 `json:"advised_budget"`
}

// GroupStatus is a Raft group as one node sees it.
type GroupStatus struct {
	Group   GroupID `json:"group"`
	Leader  NodeID  `json:"leader"` // empty: none known
	Term    Term    `json:"term"`
	Applied uint64  `json:"applied"`
	Last    uint64  `json:"last"`
}

// PartitionStatus is a partition as one node sees it. Only the coordinator knows Lag; other nodes
// report -1, as the coordinator does while Kafka does not answer.
type PartitionStatus struct {
	Topic       string  `json:"topic"`
	Partition   int32   `json:"partition"`
	Group       GroupID `json:"group"`
	Coordinator NodeID  `json:"coordinator"`
	Epoch       Epoch   `json:"epoch"`
	Seqno       Seqno   `json:"seqno"`
	Next        Offset  `json:"next_offset"`
	Lag         int64   `json:"lag"`
}
