package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A restored backup may have lost its modes, and whoever reads the secret can test which keys a topic has.
func TestKeyIndexIsPrivate(t *testing.T) {
	path := t.TempDir()
	secret := filepath.Join(path, "key-index", "secret")
	if err := errors.Join(os.Mkdir(filepath.Dir(secret), 0o755), os.WriteFile(secret, []byte("x"), 0o644)); err != nil {
		t.Fatal(err)
	}
	d, err := OpenDir(path, Meta{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	info, err := os.Stat(secret)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
}
