// Package secret holds values that must never be shown: passwords, keys, tokens. Any package can
// accept its secrets in this form. A secret from a file is reloaded when the file changes.
package secret

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/usertext"
)

// A Secret is a value that appears as a placeholder wherever it is printed, logged or encoded. If
// it comes from a file, it changes with the file: so call Value each time the secret is needed, and
// do not keep the result. The zero Secret means that there is none. Copies are the same secret. Its
// methods may be called from any goroutine.
type Secret struct {
	// This is a function because package fmt prints unexported fields of other structs without
	// calling any method, even through pointers. Of a function it prints only the address. Nil:
	// none.
	source func() *source
}

// MaxSize is the size limit for the file of a secret, in bytes. A larger file must be a mistake.
const MaxSize = 64 << 10

const placeholder = "[secret]"

// These errors mean that a file has no usable secret. They are wrapped with the file's name.
var (
	ErrEmpty    = errors.New("the file is empty")
	ErrShort    = errors.New("the secret is too short")
	ErrTooLarge = fmt.Errorf("the file is larger than %d bytes", MaxSize)
)

type source struct {
	value string
	file  *reload.Value[string] // nil: the secret is value, and does not change
}

func hide(s *source) Secret { return Secret{func() *source { return s }} }

// Of returns value as a secret; none if it is empty.
func Of(value string) Secret {
	if value == "" {
		return Secret{}
	}
	return hide(&source{value: value})
}

// File names a file that contains a secret, and says how to read it.
type File struct {
	Path string
	// Exact removes only newlines at the end, and converts nothing. It is for secrets that older
	// nodes or other programs read from the same file, because these do not convert it either.
	Exact bool
	// Base64 makes the secret the bytes that the text encodes. See DecodeBase64.
	Base64 bool
	// Least is how many bytes a new value must have to replace the old one. It does not apply to
	// the first value, which the caller checks.
	Least int
	// Report is called once with an error when the file cannot be used any more, and with nil when
	// there is a new value or the old one is valid again. May be nil.
	Report func(error)
	// Odd is called with what usertext.Suspicious finds in a value that is about to be used. May be nil.
	Odd func(what string)
}

// FromFile returns the secret in the file at path. See File for report.
func FromFile(path string, report func(error)) (Secret, error) {
	return File{Path: path, Report: report}.Secret()
}

// Secret returns the secret in the file, converted to UTF-8, without a byte-order mark and without
// newlines at the end. Errors are those of reading the file, ErrEmpty, ErrTooLarge and ErrNotBase64.
// They have the path, but nothing of the content.
//
// Value reads the file again if the last time was at least a second ago. If the file is then
// missing, empty, too short or unreadable, the old value stays, because a file may be replaced in
// several steps.
func (f File) Secret() (Secret, error) {
	first := true
	file, err := reload.New(func() ([][]byte, error) {
		b, err := readFile(f.Path)
		return [][]byte{b}, err
	}, func(content [][]byte) (string, error) {
		text := content[0]
		if !f.Exact {
			text = usertext.Text(text)
		}
		value := strings.TrimRight(string(text), "\r\n")
		var err error
		if f.Base64 && value != "" {
			value, err = DecodeBase64(string(text))
		}
		switch {
		case err != nil:
			return "", fmt.Errorf("%s: %w", f.Path, err)
		case value == "":
			return "", fmt.Errorf("%s: %w", f.Path, ErrEmpty)
		case len(value) < f.Least && !first:
			return "", fmt.Errorf("%s: %w: want at least %d bytes", f.Path, ErrShort, f.Least)
		}
		if odd := usertext.Suspicious(value); odd != "" && f.Odd != nil && !f.Base64 {
			f.Odd(odd)
		}
		first = false
		return value, nil
	}, func(_ string, err error) {
		if f.Report != nil {
			f.Report(err)
		}
	})
	if err != nil {
		return Secret{}, err
	}
	return hide(&source{file: file}), nil
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	b, err := io.ReadAll(io.LimitReader(f, MaxSize+1))
	if err == nil && len(b) > MaxSize {
		return nil, fmt.Errorf("%s: %w", path, ErrTooLarge)
	}
	return b, err
}

// Value returns the current secret. It reads a file at most once a second.
func (s Secret) Value() string {
	switch {
	case s.source == nil:
		return ""
	case s.source().file != nil:
		return s.source().file.Get()
	}
	return s.source().value
}

// IsSet reports whether there is a secret. It stays true for a file that has become unusable.
func (s Secret) IsSet() bool { return s.source != nil }

// String returns the placeholder, or "" if there is no secret.
func (s Secret) String() string {
	if !s.IsSet() {
		return ""
	}
	return placeholder
}

// Format prevents all verbs of package fmt from printing the value.
func (s Secret) Format(f fmt.State, verb rune) {
	if verb == 'q' || verb == 'v' && f.Flag('#') {
		_, _ = fmt.Fprintf(f, "%q", s.String())
		return
	}
	_, _ = io.WriteString(f, s.String())
}

// MarshalText prevents encoders from writing the value.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
