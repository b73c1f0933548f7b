package secret

import (
	"encoding/base64"
	"errors"
	"strings"

	"github.com/tidewire/tidewire/internal/usertext"
)

// ErrNotBase64 means that a secret cannot be decoded. It tells nothing of the secret.
var ErrNotBase64 = errors.New("the secret is not Base64")

// IsBase64 reads the name of an encoding. An empty name means text.
func IsBase64(encoding string) (bool, error) {
	switch strings.ToLower(encoding) {
	case "", "text":
		return false, nil
	case "base64":
		return true, nil
	}
	return false, errors.New("want text or base64")
}

var toStandardAlphabet = strings.NewReplacer("-", "+", "_", "/")

// DecodeBase64 returns at least one byte, or ErrNotBase64. It takes both alphabets of RFC 4648, with or without padding.
// It ignores white space, a byte-order mark and enclosing quotes, because tools add them and neither alphabet has them.
func DecodeBase64(text string) (string, error) {
	text = usertext.Value(string(usertext.Text([]byte(text))))
	text = strings.TrimRight(strings.Join(strings.Fields(text), ""), "=")
	decoded, err := base64.RawStdEncoding.DecodeString(toStandardAlphabet.Replace(text))
	if err != nil || len(decoded) == 0 {
		return "", ErrNotBase64
	}
	return string(decoded), nil
}
