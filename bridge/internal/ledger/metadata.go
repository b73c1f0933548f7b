package ledger

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// The metadata of the consumer group's commits has the epochs of each partition, so that a new
// cluster can adopt them after all disks were lost. It is "tw1:" and, in base64: topic id,
// partitions at its start, scattered, leader epochs, epochs, each as in a snapshot. The topic's size is
// missing, so a partition that only a growth has scattered says false. The added partitions say true.
const metadataPrefix = "tw1:"

// maxMetadata is Kafka's default limit (offset.metadata.max.bytes).
const maxMetadata = 4096

// Metadata returns the commit metadata of the ledger, and merges old epochs until it fits. An
// adopted ledger may add an empty epoch:
//
//   - Without numbers it is the one that the first record will open: the next cluster must know it.
//   - With numbers it follows an extended epoch, because the next cluster trusts the end of the last
//     one (ledger.oldest). Its number is the time since, at which the coordinator began.
func (l *Ledger) Metadata(since time.Time) string {
	head := binary.AppendUvarint(slices.Clone(l.topic[:]), uint64(l.atStart))
	head = appendLeaders(appendBool(head, l.Placement().HasMisplacedKeys()), l.leaders)
	epochs := l.epochs
	switch {
	case l.Adopted() && !l.numbered:
		epochs = append(slices.Clip(epochs), EpochRange{Epoch: l.nextEpoch(), First: l.Next(), End: l.Next()})
		epochs = epochs.shortenedTo(MaxEpochs) // a decoder accepts no more
	case l.extended():
		epochs = SealAdopted(epochs, since)
	}
	for {
		s := metadataPrefix + base64.RawURLEncoding.EncodeToString(appendEpochs(slices.Clip(head), epochs))
		if len(s) <= maxMetadata || len(epochs) == 1 {
			return s
		}
		epochs = epochs.shortenedTo(len(epochs) * 7 / 8)
	}
}

// ParseMetadata parses the metadata of a commit at offset into the operation that adopts it,
// without the partition and the topic's size. ok is false if it has no epochs, as a commit by
// another program. err is set if the epochs are malformed or do not end at offset.
func ParseMetadata(s string, offset port.Offset) (o StartOp, ok bool, err error) {
	o, ok, err = ParseEpochs(s)
	if ok && o.First != offset {
		return StartOp{}, false, fmt.Errorf("commit metadata: its epochs do not end at the committed offset %d", offset)
	}
	return o, ok, err
}

// ParseEpochs is ParseMetadata for a commit that may have been translated for a mirror. First is where the epochs end.
func ParseEpochs(s string) (o StartOp, ok bool, err error) {
	text, ok := strings.CutPrefix(s, metadataPrefix)
	if !ok {
		return StartOp{}, false, nil
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return StartOp{}, false, fmt.Errorf("commit metadata: %w", err)
	}
	r := newReader(b)
	o = StartOp{Topic: r.topicID(), AtStart: r.int32(), Scattered: r.bool(), Leaders: r.leaders(), Epochs: r.epochs()}
	if len(o.Epochs) == 0 {
		r.Fail()
	}
	if err := r.done("commit metadata"); err != nil {
		return StartOp{}, false, err
	}
	o.First = o.Epochs.Last().End
	return o, true, nil
}
