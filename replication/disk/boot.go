package disk

import (
	"crypto/rand"
	"os"
	"strings"
	"sync"
)

// Unsynced entries outlive their process, but not their machine's page cache. So while a node may have such entries,
// meta.json has the boot id of the machine. A node that finds any id there may have lost entries that it has
// acknowledged, because a volume can lose its last writes without a reboot. Another id only makes that likely.
// The id stays until the logs are complete again, so that a restart does not forget it.

// bootID identifies the running kernel. Where the system has no such id, it identifies this process, and every crash
// counts as a loss of power.
var bootID = sync.OnceValue(func() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if id := strings.TrimSpace(string(b)); err == nil && id != "" {
		return id
	}
	return "process-" + rand.Text()
})

// WasUnclean reports whether the last process has left logs that may lack entries.
func (d *Dir) WasUnclean() bool { return d.lastBoot != "" }

// LostPageCache reports whether the machine was rebooted or replaced while the logs may have had unsynced entries.
func (d *Dir) LostPageCache() bool { return d.meta.Boot != "" && d.meta.Boot != bootID() }

// AllowUnsynced must be called before Logs if the logs will have unsynced entries.
func (d *Dir) AllowUnsynced() {
	d.allowsUnsynced = true
	if d.meta.Boot == "" {
		d.meta.Boot = bootID()
	}
}

// MarkComplete stores that the logs have all that an earlier process had not synced. It must not overlap with Close.
func (l *Logs) MarkComplete() error {
	was, boot := l.dir.meta.Boot, ""
	if l.dir.allowsUnsynced {
		boot = bootID()
	}
	if was == boot {
		return nil
	}
	l.dir.meta.Boot = boot
	err := l.dir.writeMeta(l.cfg.Open)
	if err != nil {
		l.dir.meta.Boot = was
	}
	return err
}

// MarkSynced makes Close store that the logs are complete and have no unsynced entries, so that a reboot does no harm.
func (l *Logs) MarkSynced() { l.dir.meta.Boot = "" }
