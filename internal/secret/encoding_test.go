package secret

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestDecodeBase64(t *testing.T) {
	for _, text := range []string{"+/+/Cg==", "+/+/Cg", "-_-_Cg==", "-_-_Cg", "+/+/\r\nCg==\r\n", " +/+/ Cg=\n=", "\ufeff+/+/Cg==", `"+/+/Cg=="`} {
		if got, err := DecodeBase64(text); got != "\xfb\xff\xbf\n" || err != nil {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"", " ", "====", "AAAAA", "Cg==Cg==", "base64:Cg==", "AAAA!"} {
		if got, err := DecodeBase64(text); got != "" || !errors.Is(err, ErrNotBase64) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

func TestBase64FileIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "secret")
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		write("b2xkCg==\n")
		s, err := File{Path: file, Base64: true, Least: 4, Odd: func(what string) { t.Error("a warning of", what) }}.Secret()
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct{ text, want string }{{"not Base64!", "old\n"}, {"bmV3", "old\n"}, {"bmV3Cg", "new\n"}} {
			write(step.text)
			if got := s.Value(); got != step.want {
				t.Errorf("after %q: %q, want %q", step.text, got, step.want)
			}
		}
	})
}
