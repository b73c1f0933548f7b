package bridge_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// The files of a topic that was created again used to stay until the new one's retention had passed their offsets.
func TestKeyIndexKeepsOnlyTheFilesOfLiveEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, dir := NewKafka(), NewRaft(), t.TempDir()
		write := func(batches int) {
			for range batches {
				k.Do(func() {
					for i := range 10 {
						k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Timestamp: time.Now().UnixMilli()})
					}
				})
				time.Sleep(2 * time.Second)
			}
		}
		wantFiles := func(when string, want int) {
			t.Helper()
			time.Sleep(10 * time.Minute)
			if files, _ := filepath.Glob(filepath.Join(dir, "*.index")); len(files) != want {
				t.Errorf("%s, the index has the files %v, want %d", when, files, want)
			}
		}
		write(1)
		n := r.AddNode(t, k, "n1", startAtTheEnd, withKeyIndexIn(dir), func(c *bridge.Config) { c.KeyIndexFileEntries = 10 })
		leadOrders(n)
		write(2)
		n.Depose()
		n.TakeLead()
		write(2)
		candidatesOf(t, n, "1", 0)
		wantFiles("with unread records and two epochs", 5)

		k.Change(func() { k.Elect(Orders0, 40) })
		wantFiles("after a truncation, which also ends the access to unread records", 3)

		n.TopicsChanged(map[string]bridge.TopicMeta{})
		k.Do(func() { k.Parts[Orders0] = new(KafkaPartition) })
		n.TopicsChanged(TopicMap("orders", 1, 2))
		settle()
		write(1)
		wantFiles("after the topic's re-creation", 1)
	})
}
