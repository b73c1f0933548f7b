package kafkaid

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// A node that has stored Redpanda's placeholder would refuse its own broker.
func TestStoredPlaceholderIsNoBinding(t *testing.T) {
	for id, want := range map[string]string{"redpanda.initializing": "", "redpanda.1": "redpanda.1"} {
		dir := t.TempDir()
		content, _ := json.Marshal(Binding{ID: id})
		err := os.WriteFile(filepath.Join(dir, fileName), content, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		b, err := Load(dir)
		if err != nil || b.ID != want {
			t.Errorf("%s: %+v, error %v", id, b, err)
		}
	}
}
