package bench

import (
	"bytes"
	"io"
	"strings"

	"github.com/klauspost/compress/flate"

	"github.com/tidewire/tidewire/lab/rig"
)

// inflateEnd is the end of a message that senders leave out (RFC 7692, section 7.2.1), and an empty
// last block.
const inflateEnd = "\x00\x00\xff\xff\x01\x00\x00\xff\xff"

// inflate returns the text of a compressed message, which may refer to the previous message.
func (t *thread) inflate(c *conn, p []byte) ([]byte, error) {
	from := io.MultiReader(bytes.NewReader(p), strings.NewReader(inflateEnd))
	if t.inflater == nil {
		t.inflater = flate.NewReader(from)
	}
	if err := t.inflater.(flate.Resetter).Reset(from, c.before); err != nil {
		return nil, err
	}
	t.inflated.Reset()
	if _, err := t.inflated.ReadFrom(io.LimitReader(t.inflater, rig.MaxFrame)); err != nil {
		return nil, err
	}
	c.before = append(c.before[:0], t.inflated.Bytes()...)
	return c.before, nil
}
