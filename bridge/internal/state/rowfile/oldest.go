package rowfile

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
)

// This file stores the timestamp of the oldest row in each partition of a topic. The plan of a failover needs it while
// the topic's file is closed, because the node cannot use Kafka then. It is only advice, so it is not synced.

func (d *Dir) oldestPath() string { return d.path + ".oldest" }

func (d *Dir) oldestName(topic string) string {
	return filepath.Join(d.oldestPath(), filepath.Base(d.filePath(topic)))
}

// SaveOldestRows stores a timestamp for each partition.
func (d *Dir) SaveOldestRows(topic string, timestamps []int64) error {
	if slices.Equal(timestamps, d.OldestRows(topic)) {
		return nil
	}
	err := os.MkdirAll(d.oldestPath(), 0o700)
	if err != nil {
		return err
	}
	text, _ := json.Marshal(timestamps) // It cannot fail.
	return os.WriteFile(d.oldestName(topic), text, 0o600)
}

// OldestRows returns what SaveOldestRows has stored, or nil.
func (d *Dir) OldestRows(topic string) (timestamps []int64) {
	text, err := os.ReadFile(d.oldestName(topic))
	if err != nil || json.Unmarshal(text, &timestamps) != nil {
		return nil
	}
	return timestamps
}
