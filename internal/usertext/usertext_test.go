package usertext

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestText(t *testing.T) {
	const want = "pässword €\r\n"
	little, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes([]byte(want))
	big, _ := unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().Bytes([]byte(want))
	for name, saved := range map[string][]byte{
		"UTF-8": []byte(want), "with a mark": []byte("\ufeff" + want), "UTF-16, little-endian": little, "UTF-16, big-endian": big,
	} {
		if got := Text(saved); string(got) != want {
			t.Errorf("%s: %q", name, got)
		}
		if got, err := io.ReadAll(Reader(bytes.NewReader(saved))); string(got) != want || err != nil {
			t.Errorf("%s, read: %q, %v", name, got, err)
		}
		file := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(file, saved, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadFile(file, len(saved)); string(got) != want || err != nil {
			t.Errorf("%s, in a file: %q, %v", name, got, err)
		}
		if _, err := ReadFile(file, len(saved)-1); !errors.Is(err, ErrTooLarge) {
			t.Errorf("too large: %v", err)
		}
	}
	for _, key := range []string{"", "\xff", "\xff\xfe\x00\xd8\x01", "\x00\x01\xff", "\xef\xbb"} { // a key may be any bytes
		if got := Text([]byte(key)); string(got) != key {
			t.Errorf("%q became %q", key, got)
		}
	}
}

// A reader returns as soon as a line has been typed, however short it is.
func TestReaderDoesNotWait(t *testing.T) {
	in, out := io.Pipe()
	defer func() { _ = in.Close() }()
	go func() { _, _ = out.Write([]byte("1\n")) }()
	b := make([]byte, 10)
	if n, err := Reader(in).Read(b); string(b[:n]) != "1\n" || err != nil {
		t.Errorf("%q, %v", b[:n], err)
	}
}

func TestValue(t *testing.T) {
	for in, want := range map[string]string{
		"win2": "win2", "win2\r": "win2", "\ufeffwin2": "win2", ` "win2" `: "win2", "'win2'\r\n": "win2", `" win2"`: "win2", `"`: `"`, `""`: "",
		`"a","b"`: `"a","b"`, `it's`: `it's`, `"half`: `"half`,
	} {
		if got := Value(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
	for in, odd := range map[string]bool{"secret": false, "se cret": false, `"secret"`: true, " secret": true, "secret\r": true, "\ufeffsecret": true, "\xff\xfes\x00e\x00": true, "\x80\xff\x00": false} {
		if (Suspicious(in) != "") != odd {
			t.Errorf("%q: %q", in, Suspicious(in))
		}
	}
	if got := Secret("\ufeff 'secret' \r\n"); got != " 'secret' " {
		t.Errorf("%q", got)
	}
}
