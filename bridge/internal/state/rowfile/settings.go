package rowfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// The settings with which a node last ran are kept beside the directory. So it knows of a change even if
// a topic's file was lost, or replaced by an older one.

func (d *Dir) settingsPath() string { return d.path + ".settings" }

func (d *Dir) settingsName(topic string) string {
	return filepath.Join(d.settingsPath(), filepath.Base(d.filePath(topic)))
}

type savedSettings struct {
	Hash    uint64 `json:"Hash"`
	Changed int64  `json:"Changed"`
}

// SaveSettings notes a hash of the settings of each index of a topic. It returns when each has last changed,
// in unix milliseconds; 0: never. The times are valid after an error too.
func (d *Dir) SaveSettings(topic string, hashes map[string]uint64) (changed map[string]int64, _ error) {
	name := d.settingsName(topic)
	all := make(map[string]savedSettings)
	text, err := os.ReadFile(name)
	unknown := !errors.Is(err, fs.ErrNotExist) && (err != nil || json.Unmarshal(text, &all) != nil || all == nil)
	if unknown {
		all = make(map[string]savedSettings)
	}
	changed = make(map[string]int64)
	same := true
	for index, hash := range hashes {
		last, had := all[index]
		if unknown || had && last.Hash != hash {
			last.Changed = max(last.Changed+1, time.Now().UnixMilli())
		}
		same = same && had && last.Hash == hash
		all[index], changed[index] = savedSettings{hash, last.Changed}, last.Changed
	}
	if same {
		return changed, nil
	}
	if err := os.MkdirAll(d.settingsPath(), 0o700); err != nil {
		return changed, err
	}
	// If a crash leaves the file incomplete, the next start takes the settings to have changed.
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return changed, err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(all), f.Sync(), f.Close()); err != nil {
		return changed, err
	}
	// The directories are synced too. Otherwise a loss of power could lose the file, and a missing file is
	// taken to mean that the settings have never changed.
	return changed, errors.Join(syncDir(d.settingsPath()), syncDir(filepath.Dir(d.path)))
}

// SavedSettings returns one of the hashes that SaveSettings has noted, or 0 if it is not known.
func (d *Dir) SavedSettings(topic, index string) uint64 {
	var all map[string]savedSettings
	if text, err := os.ReadFile(d.settingsName(topic)); err != nil || json.Unmarshal(text, &all) != nil {
		return 0
	}
	return all[index].Hash
}
