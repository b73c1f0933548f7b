package rowfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// This file stores hashes of the settings with which the node last served each topic. They are kept outside the
// directory of the topics' files, so the node detects a change of settings even if a topic's file was lost or replaced
// by an older one.

func (d *Dir) settingsPath() string { return d.path + ".settings" }

func (d *Dir) settingsName(topic string) string {
	return filepath.Join(d.settingsPath(), filepath.Base(d.filePath(topic)))
}

// savedSettings has the hash of one index's settings, and the time in Unix milliseconds at which it last changed.
type savedSettings struct {
	Hash    uint64 `json:"Hash"`
	Changed int64  `json:"Changed"`
}

// SaveSettings stores the settings hash of each index of a topic. For each index it returns when the hash last changed,
// in Unix milliseconds, or 0 if it never has. The times are valid even if the error is not nil.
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
	// The write is not atomic. If a crash leaves the file incomplete, the next start safely assumes that the settings
	// have changed.
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return changed, err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(all), f.Sync(), f.Close()); err != nil {
		return changed, err
	}
	// The directories are synced too. Otherwise a power failure could lose the file, and a missing file means that the
	// settings have never changed.
	return changed, errors.Join(syncDir(d.settingsPath()), syncDir(filepath.Dir(d.path)))
}

// SavedSettings returns the hash that SaveSettings has stored for an index, or 0 if there is none.
func (d *Dir) SavedSettings(topic, index string) uint64 {
	var all map[string]savedSettings
	if text, err := os.ReadFile(d.settingsName(topic)); err != nil || json.Unmarshal(text, &all) != nil {
		return 0
	}
	return all[index].Hash
}
