package kafkaio

import (
	"fmt"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/produce"
)

// answer is the result of sending a batch once. If err is nil, the batch was written. Otherwise
// code is Kafka's error code, or noCode if Kafka did not answer.
type answer struct {
	code       int16
	err        error
	ambiguous  bool  // Kafka may have written the batch despite the error
	baseOffset int64 // -1: unknown
	appendTime int64 // -1: the records keep their timestamps
	badRecords []int // indices of the invalid records, if Kafka names them
}

const noCode = int16(-32768) // not a code of Kafka

// unsent returns the answer for a batch that did not reach a broker.
func unsent(err error) answer { return answer{code: noCode, err: err} }

// unanswered returns the answer for a batch that was sent, but for which no answer arrived.
func unanswered(err error) answer { return answer{code: noCode, err: err, ambiguous: true} }

// verdict is what an answer means for the producer.
type verdict uint8

const (
	verdictWritten    verdict = iota
	verdictRetry              // send the same batch again after a pause
	verdictRejectedID         // Kafka does not accept the producer id or the sequence number
	// verdictRepeat: Kafka has had a batch with this sequence number, but no longer knows its
	// offset.
	verdictRepeat
	verdictTooLarge   // the batch is over the topic's limit
	verdictRefused    // some records are invalid
	verdictRefusedAll // no record would be accepted
	verdictForbidden  // no record would be accepted, because our user may not write there
	verdictUnknown    // an unknown error code
)

// verdictOf maps Kafka's errors to verdicts. After verdictRetry and verdictUnknown Kafka may have
// the batch, except for the codes in neverAppended. All other errors come from checks that Kafka
// makes before it appends.
func verdictOf(a answer) verdict {
	if a.err == nil {
		return verdictWritten
	}
	if a.code == noCode {
		return verdictRetry
	}
	switch kafka.Error(a.code) {
	case kafka.OutOfOrderSequenceNumber, kafka.InvalidProducerEpoch, kafka.InvalidProducerIDMapping,
		errUnknownProducerID, kafka.ProducerFenced:
		return verdictRejectedID
	case errDuplicate:
		return verdictRepeat
	case kafka.MessageSizeTooLarge, kafka.RecordListTooLarge:
		return verdictTooLarge
	case errInvalidRecord, kafka.InvalidTimestamp:
		return verdictRefused
	case kafka.TopicAuthorizationFailed, kafka.ClusterAuthorizationFailed, kafka.TransactionalIDAuthorizationFailed:
		return verdictForbidden
	case kafka.InvalidTopic, kafka.PolicyViolation, kafka.UnsupportedForMessageFormat, kafka.UnsupportedVersion,
		kafka.InvalidRequiredAcks:
		return verdictRefusedAll
	case kafka.UnknownTopicOrPartition, kafka.LeaderNotAvailable, kafka.NotLeaderForPartition, kafka.RequestTimedOut,
		kafka.BrokerNotAvailable, kafka.ReplicaNotAvailable, kafka.NetworkException, kafka.NotEnoughReplicas,
		kafka.NotEnoughReplicasAfterAppend, kafka.KafkaStorageError, kafka.FencedLeaderEpoch,
		kafka.UnknownLeaderEpoch, errUnknownTopicID, errThrottlingQuota, errUnknownServer, kafka.InvalidMessage:
		return verdictRetry
	}
	return verdictUnknown
}

// neverAppended reports whether a broker returns a retriable error only before it appends: too few
// replicas are in sync, or the batch arrived damaged. All other retriable errors may come after the
// append too. A leader appends, waits for its followers, and then answers with what it finds: it no
// longer leads the partition, the partition was deleted, or a disk has failed.
func neverAppended(code kafka.Error) bool {
	return code == kafka.NotEnoughReplicas || code == kafka.InvalidMessage
}

// Error codes with the names in Kafka's table.
const (
	errUnknownServer     = kafka.Error(-1) // UNKNOWN_SERVER_ERROR
	errUnknownProducerID = kafka.Error(59)
	errInvalidRecord     = kafka.Error(87)
	errThrottlingQuota   = kafka.Error(89)
	errUnknownTopicID    = kafka.Error(100)
	errDuplicate         = kafka.Error(46) // DUPLICATE_SEQUENCE_NUMBER
)

// answerOf converts a partition's part of a produce response.
func answerOf(r *produce.ResponsePartition) answer {
	a := answer{code: r.ErrorCode, baseOffset: r.BaseOffset, appendTime: r.LogAppendTime}
	if r.ErrorCode == 0 {
		return a
	}
	code := kafka.Error(r.ErrorCode)
	a.err = error(code)
	if r.ErrorMessage != "" {
		a.err = fmt.Errorf("%w: %s", code, r.ErrorMessage)
	}
	for _, e := range r.RecordErrors {
		a.badRecords = append(a.badRecords, int(e.BatchIndex))
		if e.BatchIndexErrorMessage != "" && len(a.badRecords) == 1 {
			a.err = fmt.Errorf("%w (%s)", a.err, e.BatchIndexErrorMessage)
		}
	}
	v := verdictOf(a)
	a.ambiguous = v == verdictUnknown || v == verdictRetry && !neverAppended(code)
	return a
}
