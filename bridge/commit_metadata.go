package bridge

import "github.com/tidewire/tidewire/bridge/internal/ledger"

// ShortenCommit returns o with as many of its newest epochs as fit into limit bytes of metadata.
func ShortenCommit(o CommitOffset, limit int) CommitOffset {
	o.Metadata = ledger.ShortenMetadata(o.Metadata, o.Offset, limit)
	return o
}
