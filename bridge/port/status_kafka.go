package port

// KafkaStatus is what a node knows of its connection to Kafka.
type KafkaStatus struct {
	// Brokers are the addresses in Kafka's last answer. There are none if it has not answered since the node started.
	Brokers []string `json:"brokers,omitempty"`
	// Failure and Error say why the last request for metadata has failed. They are empty if it has not.
	Failure KafkaFailure `json:"failure,omitempty"`
	Error   string       `json:"error,omitempty"`
	// FailingSeconds is how long these requests have been failing.
	FailingSeconds int64 `json:"failing_seconds,omitempty"`
	// IdleSeconds is the time since the last record reached the node's cache, or -1 if none has.
	IdleSeconds int64 `json:"idle_seconds"`
	// OpenTransactions has the oldest one of each topic, among the partitions that the node coordinates.
	OpenTransactions []OpenTransaction `json:"open_transactions,omitempty"`
}

// A KafkaFailure is the reason why a node cannot use Kafka at all.
type KafkaFailure string

// These values are part of /status.
const (
	KafkaUnreachable  KafkaFailure = "unreachable"
	KafkaRefusesLogin KafkaFailure = "refused"
	KafkaIsAnother    KafkaFailure = "other_cluster"
)

// An OpenTransaction keeps consumers from reading a partition from Offset on.
type OpenTransaction struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    Offset `json:"offset"`
}
