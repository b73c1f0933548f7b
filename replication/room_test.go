package replication

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/disk"
)

// sink is a state machine that keeps nothing.
type sink struct{ *toy }

func (sink) Apply(bridge.GroupID, bridge.Term, uint64, []byte, time.Time) any { return nil }
func (sink) Snapshot(bridge.GroupID) ([]byte, error)                          { return nil, nil }
func (sink) Restore(bridge.GroupID, []byte, []byte) error                     { return nil }

// The size of the logs on disk is limited, however many entries go through them and however large
// these are. The limit applies long before there are so many entries that the library cuts its log.
func TestLogTakesBoundedRoom(t *testing.T) {
	const limit, through = 4 << 20, 64 << 20
	for name, size := range map[string]int{"many small ones": 64 << 10, "a few large ones": 3 << 20} {
		t.Run(name, func(t *testing.T) {
			cfg := single(t)
			cfg.Groups, cfg.Machine, cfg.SnapshotBytes = 1, sink{newToy()}, limit
			n, err := Open(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = n.Close(t.Context()) }()
			for done := 0; done < through; done += size {
				eventually(t, "an entry is applied", func() bool {
					_, err := n.Propose(0, make([]byte, size)).Wait()
					return err == nil
				})
			}
			files := filepath.Join(cfg.Dir, "group-0000", "*.wal")
			room := func() (sum int64) {
				names, err := filepath.Glob(files)
				if err != nil || len(names) == 0 {
					t.Fatalf("log files: %v, %v", names, err)
				}
				for _, name := range names {
					if i, err := os.Stat(name); err == nil { // else it has just been removed
						sum += i.Size()
					}
				}
				return sum
			}
			// Files are only removed as a whole. So a part of the first file may not be needed any
			// more, and the next file may not be needed yet.
			most := int64(2*limit + max(size, disk.SegmentBytes)*3)
			for end := time.Now().Add(waitTime); room() > most; time.Sleep(10 * time.Millisecond) {
				if time.Now().After(end) {
					t.Fatalf("the log takes %d bytes after %d have gone through, at most %d are expected", room(), through, most)
				}
			}
		})
	}
}
