package rig

import (
	"os"
	"path/filepath"
	"testing"
)

// lastWords finds the last line that the program printed for people, among its JSON logs.
func TestLastWords(t *testing.T) {
	log := filepath.Join(t.TempDir(), "n1.log")
	text := "tidewire: an earlier end\n{\"level\":\"error\"}\ntidewire: group 1: make room\n{\"level\":\"info\"}\n"
	if err := os.WriteFile(log, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := lastWords(log); got != "group 1: make room" {
		t.Errorf("got %q", got)
	}
}
