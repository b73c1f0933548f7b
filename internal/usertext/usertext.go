// Package usertext reads text as people type it and editors save it: files and variables with a
// byte-order mark, in UTF-16, with Windows line ends, or in quotes that a shell would have removed.
// It imports none of our packages, so that every package can use it.
package usertext

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrTooLarge: a file is so large that it must be the wrong one. It is wrapped with the limit.
var ErrTooLarge = errors.New("the file is too large")

// ReadFile returns the text of a file of at most this many bytes. See Text.
func ReadFile(name string, most int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	b, err := io.ReadAll(io.LimitReader(f, int64(most)+1))
	if err == nil && len(b) > most {
		return nil, fmt.Errorf("%s: %w: more than %d bytes", name, ErrTooLarge, most)
	}
	return Text(b), err
}

// PEM is the size limit for files of certificates and keys, in bytes. Real ones are smaller.
const PEM = 1 << 20

// Text returns the content of a file in UTF-8, without a byte-order mark. The mark also shows that
// a file is in UTF-16. Content that is not text is returned unchanged.
func Text(b []byte) []byte {
	text, _, err := transform.Bytes(decoder(), b)
	if err != nil || !bytes.HasPrefix(b, utf8Mark) && bytes.ContainsRune(text, utf8.RuneError) {
		return b
	}
	return text
}

var utf8Mark = []byte("\ufeff")

func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// Reader converts what r reads, like Text. If there is no byte-order mark, it does not wait for
// more data than r has.
func Reader(r io.Reader) io.Reader { return &reader{in: bufio.NewReader(r)} }

type reader struct {
	in  *bufio.Reader
	out io.Reader // nil: nothing was read yet
}

func (r *reader) Read(p []byte) (int, error) {
	if r.out == nil {
		r.out = r.in
		if first, err := r.in.Peek(1); err == nil && (first[0] == 0xef || first[0] >= 0xfe) {
			// Byte-order marks start only with these bytes.
			r.out = transform.NewReader(r.in, decoder())
		}
	}
	return r.out.Read(p)
}

// Value returns the intended value of a variable: without a byte-order mark, white space around it,
// and quotes. Files of variables have quotes for a shell, and not every program that reads such
// files removes them.
func Value(s string) string {
	s = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(s), "\ufeff"))
	for _, quote := range []string{`"`, `'`} {
		if in, ok := strings.CutPrefix(s, quote); ok {
			if in, ok = strings.CutSuffix(in, quote); ok && !strings.Contains(in, quote) {
				return strings.TrimSpace(in)
			}
		}
	}
	return s
}

// Secret returns the intended password or key: without a byte-order mark and line ends. Spaces and
// quotes may be part of it. Suspicious reports them.
func Secret(s string) string { return strings.TrimRight(strings.TrimPrefix(s, "\ufeff"), "\r\n") }

// Suspicious returns what may be wrong with a secret that is used unchanged; empty if nothing is.
func Suspicious(s string) string {
	switch {
	case Secret(s) != s || string(Text([]byte(s))) != s: // Text also finds the mark of UTF-16
		return "a byte-order mark or a line end"
	case strings.TrimSpace(s) != s:
		return "white space around it"
	case Value(s) != s:
		return "quotes around it"
	}
	return ""
}

// LocalURL returns the URL of a server for programs on the same machine. listen is the address on
// which the server listens.
func LocalURL(listen string, overTLS bool) string {
	if host, port, err := net.SplitHostPort(listen); err == nil && (host == "" || host == "0.0.0.0" || host == "::") {
		listen = net.JoinHostPort("127.0.0.1", port)
	}
	if overTLS {
		return "https://" + listen
	}
	return "http://" + listen
}

// List splits a value at its commas and leaves out empty items.
func List(s string) []string {
	var out []string
	for item := range strings.SplitSeq(s, ",") {
		if item = Value(item); item != "" {
			out = append(out, item)
		}
	}
	return out
}
