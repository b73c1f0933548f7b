package login

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func refuseOnce(t *testing.T, b *backoff, password string) {
	t.Helper()
	c := b.of(fingerprintOf(password))
	must(t, c.begin(t.Context(), "a"))
	c.end("a", errors.New("refused"), &keyPauses)
}

func TestRefusalFileDoesNotDependOnTheSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		contents := map[string]bool{}
		for _, password := range []string{"one", "two"} {
			file := Security{RefusalFile: filepath.Join(t.TempDir(), "file")}.readRefusalFile()
			refuseOnce(t, &backoff{file: file}, password)
			file.flush()
			content, err := os.ReadFile(file.path)
			must(t, err)
			contents[string(content)] = true
		}
		if len(contents) != 1 {
			t.Errorf("the files differ: %v", contents)
		}
	})
}

func TestReplacedKeytabInheritsNoPause(t *testing.T) {
	s := Security{RefusalFile: filepath.Join(t.TempDir(), "file"), Kerberos: Kerberos{Keytab: filepath.Join(t.TempDir(), "keytab")}}
	must(t, os.WriteFile(s.Kerberos.Keytab, nil, 0o600))
	file := s.readRefusalFile()
	refuseOnce(t, &backoff{file: file}, "key")
	file.flush()
	same := s.readRefusalFile().atStart
	must(t, os.Chtimes(s.Kerberos.Keytab, time.Time{}, time.Unix(1, 0)))
	replaced := s.readRefusalFile().atStart
	if !same.isRefused() || replaced.isRefused() {
		t.Errorf("the same keytab has %+v, and a replaced one %+v", same, replaced)
	}
}

// The write fails, and then hangs in its warning. A login that waited for it would deadlock the bubble.
func TestLoginsDoNotWaitForTheRefusalFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, log := io.Pipe()
		b := &backoff{file: Security{RefusalFile: filepath.Join(t.TempDir(), "missing", "file"), Log: zerolog.New(log)}.readRefusalFile()}
		refuseOnce(t, b, "old")
		synctest.Wait()
		refuseOnce(t, b, "new")
		for range 2 {
			_, err := reader.Read(make([]byte, 4096))
			must(t, err)
		}
		b.file.flush()
	})
}
