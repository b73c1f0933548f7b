package bridge

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// The ledger of a deleted topic stays, and a failover must not be refused because the mirror lacks that topic too. A
// node that was restarted for the failover cannot ask the first Kafka, so it saves these topics when it stops.

func (b *Bridge) deletedTopicsFile() string {
	return filepath.Join(filepath.Dir(b.cfg.TimeIndexFile), "deleted-topics.json")
}

// deletedTopics returns the ids of the topics that the cluster has read, and that its Kafka no longer lists.
func (b *Bridge) deletedTopics() map[string]TopicID {
	deleted := make(map[string]TopicID)
	select {
	case <-b.replica.Listed():
		for _, p := range b.replica.GonePartitions() {
			_, isListed := b.replica.TopicMeta(p.TP.Topic)
			id, _ := b.WasRead(p.TP.Topic)
			if !isListed && !id.IsZero() && b.cfg.TopicIDs != nil && b.cfg.TopicIDs.Selects(p.TP.Topic) {
				deleted[p.TP.Topic] = id
			}
		}
	default:
		content, err := os.ReadFile(b.deletedTopicsFile())
		if b.cfg.TimeIndexFile == "" || err != nil || json.Unmarshal(content, &deleted) != nil {
			return nil // The failover then asks for -force.
		}
	}
	return deleted
}

func (b *Bridge) saveDeletedTopics() {
	if b.cfg.TimeIndexFile == "" {
		return
	}
	deleted := b.deletedTopics()
	if len(deleted) == 0 {
		_ = os.Remove(b.deletedTopicsFile()) // Usually there is none.
		return
	}
	content, _ := json.Marshal(deleted) // It cannot fail.
	err := atomicfile.Write(b.deletedTopicsFile(), content)
	if err != nil {
		b.log.Warn().Err(err).Msg("cannot save which topics were deleted: a failover to a mirror may need -force")
	}
}
