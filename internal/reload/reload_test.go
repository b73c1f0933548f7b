package reload

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The value comes from the last valid state of the files. Each invalid state is reported once.
// States that exist only for a moment, while two files are replaced one after the other, are not
// reported.
func TestFilesAreFollowed(t *testing.T) {
	dir := t.TempDir()
	left, right := filepath.Join(dir, "left"), filepath.Join(dir, "right")
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(left, "a")
	write(right, "a")
	var told []string
	v, err := New(PEM(left, right), func(content [][]byte) (string, error) {
		if string(content[0]) != string(content[1]) {
			return "", errors.New("they do not match")
		}
		return string(content[0]), nil
	}, func(value string, err error) { told = append(told, fmt.Sprint(value, " ", err)) })
	if err != nil {
		t.Fatal(err)
	}
	now := v.checked
	step := func(what, want string, tells ...string) {
		t.Helper()
		told = nil
		for range 3 {
			now = now.Add(checkEvery)
			v.check(now)
		}
		if got := *v.now.Load(); got != want || strings.Join(told, ";") != strings.Join(tells, ";") {
			t.Errorf("%s: %q, want %q; reported %q, want %q", what, got, want, told, tells)
		}
	}
	step("nothing has changed", "a")
	write(left, "b")
	v.check(now) // too soon
	v.check(now.Add(checkEvery))
	now = now.Add(checkEvery)
	write(right, "b")
	step("both, one after the other", "b", "b <nil>")
	write(right, "c")
	step("one of two", "b", "b they do not match")
	if err := os.Remove(left); err != nil {
		t.Fatal(err)
	}
	step("none", "b", "b open "+left+": no such file or directory")
	write(left, "b")
	write(right, "b")
	step("the old ones again", "b", "b <nil>")
	write(left, "")
	write(right, "bb")
	step("the same bytes in other files", "b", "b they do not match")
}

// While the files are read, other callers get the current value at once. A file system that hung
// used to block every TLS handshake.
func TestHangingFilesHoldUpOne(t *testing.T) {
	hang, hangs := make(chan struct{}), make(chan struct{})
	first := true
	v, err := New(func() ([][]byte, error) {
		if !first {
			close(hangs)
			<-hang
		}
		first = false
		return [][]byte{[]byte("a")}, nil
	}, func(content [][]byte) (string, error) { return string(content[0]), nil }, nil)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		v.check(v.checked.Add(checkEvery))
	}()
	<-hangs
	got := make(chan string)
	go func() { got <- v.Get() }()
	select {
	case s := <-got:
		if s != "a" {
			t.Errorf("%q", s)
		}
	case <-time.After(20 * time.Second):
		t.Error("Get waits for the file")
		close(hang)
		<-got
		<-done
		return
	}
	close(hang)
	<-done
}

func TestFilesThatAreWrongAtTheStart(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none")
	if _, err := New(PEM(none), func([][]byte) (int, error) { return 1, nil }, nil); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
	bad := errors.New("bad")
	if _, err := New(PEM(), func([][]byte) (int, error) { return 1, bad }, nil); !errors.Is(err, bad) {
		t.Error(err)
	}
}
