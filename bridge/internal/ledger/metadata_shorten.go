package ledger

import (
	"bytes"
	"encoding/base64"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// ShortenMetadata merges the oldest epochs in the metadata of a commit at offset until it has at
// most limit bytes, for brokers whose limit is below Kafka's. The newest epoch always stays.
// Metadata that cannot be parsed is returned as it is.
func ShortenMetadata(s string, offset port.Offset, limit int) string {
	if len(s) <= limit {
		return s
	}
	o, ok, _ := ParseMetadata(s, offset)
	if !ok {
		return s
	}
	whole, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(s, metadataPrefix))
	head, ok := bytes.CutSuffix(whole, appendEpochs(nil, o.Epochs))
	for epochs := o.Epochs; ok && len(s) > limit && len(epochs) > 1; {
		epochs = epochs.shortenedTo(len(epochs) * 7 / 8)
		s = metadataPrefix + base64.RawURLEncoding.EncodeToString(appendEpochs(slices.Clip(head), epochs))
	}
	return s
}
