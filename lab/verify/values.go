package verify

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// headerID is the header with the id of a record. Its writer sets it, and every subscriber gets it.
const headerID = "verify-id"

// The headers that Tidewire adds to a publish.
const (
	headerMid       = "tidewire-mid"
	headerReusedMid = "tidewire-reused-mid"
	headerUser      = "tidewire-user"
)

// form is the way in which a value is written in an op. The protocol has a rule for each.
type form uint8

const (
	formData form = iota
	formText
	formB64
	formNull
)

// valueOf returns the value that belongs to an id, so that a reader can check it. Most values are
// JSON, and others are text, bytes or tombstones.
func valueOf(id string) (form, []byte) {
	h := fnv.New32a()
	h.Write([]byte(id))
	sum := h.Sum32()
	pad := strings.Repeat(string(rune('a'+sum%26)), int(sum>>8%200))
	if size := bigSize(id); size > 0 {
		return formData, fmt.Appendf(nil, `{"id":%q,"pad":"%s"}`, id, strings.Repeat(string(rune('a'+sum%26)), size))
	}
	switch sum % 16 {
	case 0:
		return formNull, nil
	case 1, 2:
		return formText, fmt.Appendf(nil, "%s\n\"%s\" é", id, pad)
	case 3:
		return formB64, append([]byte{0xff, 0xfe, 0}, id...)
	}
	return formData, fmt.Appendf(nil, `{"id":%q,"n":%d,"pad":"%s"}`, id, sum, pad)
}

// maxBig limits the result of bigSize.
const maxBig = 1 << 20

// bigSize returns how many bytes of padding the value has. The number is at the end of the id,
// after a "+". 0: none.
func bigSize(id string) int {
	_, digits, _ := strings.Cut(id, "+")
	n, err := strconv.Atoi(digits)
	if err != nil || n < 0 || n > maxBig {
		return 0
	}
	return n
}

// intact reports whether a received value is the one that belongs to the id.
func intact(id string, f form, value []byte) bool {
	want, v := valueOf(id)
	return f == want && string(v) == string(value)
}

// foreignID makes an id for a record that another program wrote, from its subject, timestamp and
// value.
func foreignID(subject string, ts int64, value []byte) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%s %d %s", subject, ts, value)
	return fmt.Sprintf("#%x", h.Sum64())
}

// value returns the value of a msg and its form.
func (f *frame) value() (form, []byte) {
	switch {
	case f.Null:
		return formNull, nil
	case f.Text != nil:
		return formText, []byte(*f.Text)
	case f.B64 != nil:
		return formB64, *f.B64
	}
	return formData, f.Data
}

// publishOp adds the value that belongs to an id to a pub op.
func publishOp(op map[string]any, id string) {
	switch f, value := valueOf(id); f {
	case formData:
		op["data"] = json.RawMessage(value)
	case formText:
		op["text"] = string(value)
	case formB64:
		op["b64"] = base64.StdEncoding.EncodeToString(value)
	}
}

// subjectOf returns the subject of a record, with the key escaped by the protocol's rules.
func subjectOf(topic string, key []byte) string {
	if key == nil {
		return "/" + topic
	}
	segments := strings.Split(string(key), "/")
	for i, s := range segments {
		if s == "*" {
			segments[i] = "%2A"
			continue
		}
		var b strings.Builder
		for len(s) > 0 {
			r, n := utf8.DecodeRuneInString(s)
			if r == utf8.RuneError && n == 1 || r == '%' || unicode.IsControl(r) {
				for _, c := range []byte(s[:n]) {
					fmt.Fprintf(&b, "%%%02X", c)
				}
			} else {
				b.WriteString(s[:n])
			}
			s = s[n:]
		}
		segments[i] = b.String()
	}
	return "/" + topic + "/" + strings.Join(segments, "/")
}
