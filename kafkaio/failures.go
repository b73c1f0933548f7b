package kafkaio

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// An OperationStatus says whether one kind of work with Kafka keeps failing.
type OperationStatus struct {
	Operation string // login, metadata, group, commit, fetch or produce
	// Failure continues a sentence that begins with the node's name. It is empty unless attempts have
	// failed for 15 seconds, the last of them within a minute.
	Failure string
}

// operations has what a node cannot do while an operation fails.
var operations = []struct {
	op     wire.Operation
	cannot string
}{
	{wire.OpLogin, "log in to Kafka"},
	{wire.OpMetadata, "read Kafka's metadata"},
	{wire.OpGroup, "join the consumer group, without which it commits no offsets"},
	{wire.OpCommit, "commit offsets or read the committed ones"},
	{wire.OpFetch, "fetch from Kafka"},
	{wire.OpProduce, "write to Kafka"},
}

// Operations returns the status of each operation, for all parts that use client. Any goroutine may call it.
func Operations(client *Client) []OperationStatus {
	lasting := client.Failures().Lasting()
	all := make([]OperationStatus, len(operations))
	for i, o := range operations {
		all[i].Operation = string(o.op)
		if f, ok := lasting[o.op]; ok {
			all[i].Failure = fmt.Sprintf("cannot %s (since %s): %v", o.cannot, f.Since.UTC().Format(time.RFC3339), f.Err)
		}
	}
	return all
}
