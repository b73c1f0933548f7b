package rowfile

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file stores the port.RowTimes of each partition of a topic. The plan of a failover needs them while
// the topic's file is closed, because the node cannot use Kafka then. They are only advice, so they are not synced.

func (d *Dir) timesPath() string { return d.path + ".times" }

func (d *Dir) timesName(topic string) string {
	return filepath.Join(d.timesPath(), filepath.Base(d.filePath(topic)))
}

// SaveRowTimes stores the times of each partition.
func (d *Dir) SaveRowTimes(topic string, times []port.RowTimes) error {
	if slices.Equal(times, d.RowTimes(topic)) {
		return nil
	}
	err := os.MkdirAll(d.timesPath(), 0o700)
	if err != nil {
		return err
	}
	text, _ := json.Marshal(times) // It cannot fail.
	return os.WriteFile(d.timesName(topic), text, 0o600)
}

// RowTimes returns what SaveRowTimes has stored, or nil.
func (d *Dir) RowTimes(topic string) (times []port.RowTimes) {
	text, err := os.ReadFile(d.timesName(topic))
	if err != nil || json.Unmarshal(text, &times) != nil {
		return nil
	}
	return times
}
