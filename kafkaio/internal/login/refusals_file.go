package login

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// A refusalFile lets a pause outlast the process. It exists only while a credential is refused. Without a
// path, nothing is stored.
type refusalFile struct {
	path   string
	log    zerolog.Logger
	exists bool
}

type storedRefusals struct {
	refusals
	// Credential is only the start of the fingerprint, so that the file cannot confirm a guessed password.
	Credential [2]byte `json:"credential"`
	Reason     string  `json:"reason"`
}

func (s Security) refusalFile() refusalFile { return refusalFile{path: s.RefusalFile, log: s.Log} }

// load gives c the stored refusals, if they are its own. A damaged file counts as none.
func (f *refusalFile) load(c *credential) {
	if f.path == "" {
		return
	}
	content, err := os.ReadFile(f.path)
	f.exists = err == nil
	var stored storedRefusals
	if json.Unmarshal(content, &stored) != nil || stored.Credential != [2]byte(c.id[:]) {
		return
	}
	c.refusals = stored.refusals
	c.refusals.restart(time.Now())
	c.reason = fmt.Errorf("%s. That was before this start: to try at once, delete %s and restart", stored.Reason, f.path)
}

func (f *refusalFile) store(c *credential) {
	switch {
	case f.path == "":
	case !c.refusals.Since.IsZero():
		content, err := json.Marshal(storedRefusals{c.refusals, [2]byte(c.id[:]), clip(c.reason.Error())})
		if err == nil {
			f.exists, err = true, atomicfile.Write(f.path, content)
		}
		if err != nil {
			f.log.Warn().Err(err).Msg("cannot store that the login was refused, so each restart tries it again")
		}
	case f.exists:
		f.exists = false
		_ = os.Remove(f.path) // If the file stays, its pause ends by itself.
	}
}
