package certs

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// A new certificate replaces the old one. If its file is incomplete, or the key belongs to another
// certificate, the old one stays in use, and the log says so once.
func TestFilesAreReadAgain(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	certFile, keyFile := ca.Write(t, dir, 1)
	var logged bytes.Buffer // written by GetCertificate, which only this goroutine calls
	f, err := Load(certFile, keyFile, zerolog.New(&logged))
	if err != nil {
		t.Fatal(err)
	}
	want := func(what string, number, taken, failed int64) {
		t.Helper()
		for end := time.Now().Add(20 * time.Second); ; time.Sleep(50 * time.Millisecond) {
			c, err := f.GetCertificate(nil)
			if err != nil {
				t.Fatal(err)
			}
			a, b := f.Reloads()
			if c.Leaf.SerialNumber.Int64() == number && a == taken && b == failed {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("%s: certificate %d, want %d; taken %d, want %d; failed %d, want %d", what, c.Leaf.SerialNumber, number, a, taken, b, failed)
			}
		}
	}
	want("nothing has changed", 1, 0, 0)
	ca.Write(t, dir, 2)
	want("a new one", 2, 1, 0)
	good, err := os.ReadFile(certFile)
	if err != nil {
		t.Fatal(err)
	}
	certtest.WriteFile(t, certFile, good[:len(good)/2])
	want("half of one", 2, 1, 1)
	otherCert, otherKey := ca.Issue(t, 3)
	certtest.WriteFile(t, certFile, otherCert)
	want("another key's", 2, 1, 2)
	certtest.WriteFile(t, keyFile, otherKey)
	want("both", 3, 2, 2)
	if n := strings.Count(logged.String(), "cannot use"); n != 2 {
		t.Errorf("%d errors were logged, want 2:\n%s", n, logged.String())
	}
	if key := strings.Split(string(otherKey), "\n")[1]; strings.Contains(logged.String(), key) {
		t.Error("the key was logged")
	}
}

func TestFilesThatAreWrongAtTheStart(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	certFile, keyFile := ca.Write(t, dir, 1)
	_, otherKey := ca.Issue(t, 2)
	other := dir + "/other.pem"
	certtest.WriteFile(t, other, otherKey)
	for _, c := range [][3]string{{certFile, dir + "/none.pem", "none.pem"}, {dir + "/none.pem", keyFile, "none.pem"}, {certFile, other, "other.pem"}, {keyFile, keyFile, "key.pem"}} {
		if _, err := Load(c[0], c[1], zerolog.Nop()); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%v: %v", c, err)
		}
	}
}
