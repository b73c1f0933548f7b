package tidewire

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"unicode"
)

const (
	maxWarnings     = 100
	maxWarningRunes = 1000
)

// warnings shows each warning once, although every reconnect brings it again. All connections of a client share it.
type warnings struct {
	show func(string)

	mu    sync.Mutex // It is held during show, so that the calls never overlap.
	shown map[string]bool
}

// report shows the warnings of an answer. Client.mu is not held, because the application may use the client.
func (w *warnings) report(a *answer) {
	var texts []string
	if a.Warnings != nil {
		_ = json.Unmarshal(a.Warnings, &texts) // What a newer node sends in another form is skipped.
	}
	for _, text := range texts {
		w.add(a.Subject, text)
	}
}

func (w *warnings) add(subject, text string) {
	text = fmt.Sprintf("%.*s", maxWarningRunes, text)
	w.mu.Lock()
	defer w.mu.Unlock()
	if text == "" || w.shown[text] || len(w.shown) > maxWarnings {
		return
	}
	w.shown[text] = true
	if len(w.shown) > maxWarnings {
		text = "Further warnings are not shown."
	} else if subject != "" {
		text = subject + ": " + text
	}
	// A warning may quote a key, which must not control a terminal or start a line of a log.
	w.show(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text))
}
