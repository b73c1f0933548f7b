package login

import (
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// A refusalFile lets a pause outlast the process. It exists only while a credential is refused, and has
// nothing that is derived from a secret. It is written in the background, so that no login waits for the
// disk. A nil refusalFile stores nothing.
type refusalFile struct {
	path, account, keytab string
	log                   zerolog.Logger
	atStart               storedRefusals

	mu      sync.Mutex
	exists  bool            // The file exists when all writes are done.
	pending *storedRefusals // Only the latest state waits for the disk.
	writing chan struct{}   // The writer closes it when it ends. It is nil while there is none.
}

type storedRefusals struct {
	refusals
	Owner  string `json:"owner"`
	Reason string `json:"reason"`
}

// readRefusalFile ignores a file that is damaged or has another owner.
func (s Security) readRefusalFile() *refusalFile {
	if s.RefusalFile == "" {
		return nil
	}
	f := &refusalFile{path: s.RefusalFile, account: s.Mechanism + " " + s.Username + s.OAuth.ClientID, keytab: s.Kerberos.Keytab, log: s.Log}
	content, err := os.ReadFile(f.path)
	f.exists = err == nil
	var stored storedRefusals
	if json.Unmarshal(content, &stored) == nil && stored.Owner == f.owner() {
		f.atStart = stored
	}
	return f
}

// owner names whose refusals are stored. A keytab's pauses are long, so a replaced one must not inherit them.
func (f *refusalFile) owner() string {
	info, err := os.Stat(f.keytab)
	if err != nil {
		return f.account
	}
	return fmt.Sprint(f.account, " ", info.ModTime().UnixNano())
}

// restore gives the first credential of this process the refusals of the last process.
func (f *refusalFile) restore(c *credential) {
	if f == nil || !f.atStart.isRefused() {
		return
	}
	c.refusals = f.atStart.refusals
	c.refusals.restart(time.Now())
	c.reason = fmt.Errorf("%s. That was before this start: to try at once, delete %s and restart", f.atStart.Reason, f.path)
}

// store passes the state of c to the writer. The caller holds backoff.mu, which keeps the states in order.
func (f *refusalFile) store(c *credential) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case c.refusals.isRefused():
		f.exists, f.pending = true, &storedRefusals{refusals: c.refusals, Reason: clip(c.reason.Error())}
	case f.exists:
		f.exists, f.pending = false, &storedRefusals{}
	default:
		return
	}
	if f.writing == nil {
		f.writing = make(chan struct{})
		go f.writePending()
	}
}

func (f *refusalFile) writePending() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.pending != nil {
		state := *f.pending
		f.pending = nil
		f.mu.Unlock()
		f.write(state)
		f.mu.Lock()
	}
	close(f.writing)
	f.writing = nil
}

func (f *refusalFile) write(state storedRefusals) {
	if !state.isRefused() {
		_ = os.Remove(f.path) // If the file stays, its pause ends by itself.
		return
	}
	state.Owner = f.owner()
	content, err := json.Marshal(state)
	if err == nil {
		err = atomicfile.Write(f.path, content)
	}
	if err != nil {
		f.log.Warn().Err(err).Msg("cannot store that the login was refused, so each restart tries it again")
	}
}

// flush waits for the writer.
func (f *refusalFile) flush() {
	if f == nil {
		return
	}
	f.mu.Lock()
	writing := f.writing
	f.mu.Unlock()
	if writing != nil {
		<-writing
	}
}
