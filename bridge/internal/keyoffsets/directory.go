package keyoffsets

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The names do not begin with their numbers, because 0.11.0 would take such files for its own after a rollback.
const (
	secretName                            = "secret"
	nameFormat                            = "keys-%012d%s"
	journalSuffix, fileSuffix, tempSuffix = ".journal", ".index", ".tmp"
)

func (x *Index) pathOf(number int64, suffix string) string {
	return filepath.Join(x.cfg.Dir, fmt.Sprintf(nameFormat, number, suffix))
}

// load opens the files, writes the journals' content to further ones, and removes all else.
func (x *Index) load() (err error) {
	if !x.hasSecret { // Nothing could be found in files that another secret has made.
		x.startJournal()
		return errors.Join(os.RemoveAll(x.cfg.Dir), x.createDir())
	}
	names, err := os.ReadDir(x.cfg.Dir)
	var files []*file
	var journals, others []string
	isReplaced := make(map[int64]bool)
	for _, name := range names {
		path, number, suffix := filepath.Join(x.cfg.Dir, name.Name()), int64(0), ""
		_, _ = fmt.Sscanf(name.Name(), nameFormat, &number, &suffix) // Any other name leaves suffix empty.
		x.lastNumber.Store(max(x.lastNumber.Load(), number))
		switch {
		case suffix == journalSuffix:
			journals = append(journals, path)
		case suffix == fileSuffix:
			f, openErr := openFile(number, path)
			if openErr != nil {
				x.warn(errors.Join(openErr, os.Remove(path)), path)
				continue
			}
			files = append(files, f)
			for _, number := range f.replaced {
				isReplaced[number] = true
			}
		case name.Name() != secretName:
			others = append(others, path)
		}
	}
	for _, f := range files {
		if isReplaced[f.number] {
			others = append(others, f.path)
		} else {
			x.replace(nil, f)
		}
	}
	for _, path := range others {
		err = errors.Join(err, os.RemoveAll(path))
	}
	for _, path := range journals {
		content, _ := os.ReadFile(path) // What cannot be read is uncovered.
		err = errors.Join(err, x.writeFiles(parseJournal(content)), os.Remove(path))
	}
	x.startJournal()
	x.evict()
	signal(x.flushed)
	return err
}

// createDir writes the directory and its secret. If that fails, so does the journal, which is useless without them.
func (x *Index) createDir() error {
	err := errors.Join(os.MkdirAll(x.cfg.Dir, 0o700), appendToFile(filepath.Join(x.cfg.Dir, secretName), 0, x.secret))
	x.journal.hasFailed = err != nil
	x.isFailing.Store(err != nil)
	return err
}

func (x *Index) startJournal() {
	x.journal = journal{path: x.pathOf(x.lastNumber.Add(1), journalSuffix)}
}

// restartJournal makes the next save write the whole memtable again. The disk may have been full, or the directory
// deleted.
func (x *Index) restartJournal() {
	if x.createDir() != nil {
		return
	}
	_ = os.Remove(x.journal.path) // There is none if its first write has failed.
	x.journal.size = 0
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, p := range x.active.parts {
		p.inJournal, p.hasChanged = 0, true
	}
}
