package keyoffsets

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/diskfull"
)

// A quiet node needs days to fill a memtable. It must backfill and survive restarts long before, once it can write
// again.
func TestWritingResumesAfterAFailure(t *testing.T) {
	for _, fault := range []string{"a full disk", "a full disk at the first start", "a deleted directory"} {
		synctest.Test(t, func(t *testing.T) {
			parent := t.TempDir()
			cfg, end := Config{Dir: filepath.Join(parent, "index")}, func() {}
			if fault == "a full disk at the first start" {
				end = diskfull.Simulate(parent)
			}
			x, stop := start(t, cfg)
			add(x, 0, Range{0, 100}, ownKey)
			time.Sleep(2 * journalDelay)
			switch fault {
			case "a full disk":
				end = diskfull.Simulate(parent)
			case "a deleted directory":
				if err := os.RemoveAll(cfg.Dir); err != nil {
					t.Fatal(err)
				}
			}
			add(x, 0, Range{100, 200}, ownKey)
			time.Sleep(2 * journalDelay)
			end()
			time.Sleep(2 * time.Minute)
			if !x.WouldKeep(seriesOf(x, 0), 100) {
				t.Errorf("after %s, the index still refuses backfills", fault)
			}
			stop()
			x, _ = start(t, cfg)
			found, err := x.Find(t.Context(), seriesOf(x, 0), []byte("1"), false, Range{0, 200})
			if err != nil || found.To != 200 || len(found.Offsets) != 1 {
				t.Errorf("after %s and a restart: %+v, %v", fault, found, err)
			}
		})
	}
}
