// Package protoschema has what package schema tells its callers about Protobuf alone.
package protoschema

import "errors"

// ErrLengthPrefix means that a plain record has its length before the message.
var ErrLengthPrefix = errors.New("it is length-delimited, as from writeDelimitedTo or ClickHouse's format Protobuf: " +
	"let the producer write one message without its length, as toByteArray and ProtobufSingle do")

// A Reader is a port.ValueReader.
type Reader interface {
	AppendJSON(dst, value []byte) ([]byte, error)
}

// An ExtendedReader has these methods beside that of a Reader, because its messages may have extensions.
type ExtendedReader interface {
	// ShowsMore reports whether AppendJSON can give what releases up to 4f2380a1 leave out: extensions, or records with
	// many messages that have a wide oneof.
	ShowsMore() bool
	// AppendKeyJSON is AppendJSON without extensions, so that a key has the same subject in all releases.
	AppendKeyJSON(dst, key []byte) ([]byte, error)
}

// AppendKeyJSON decodes a key with a reader of any kind.
func AppendKeyJSON(reader Reader, dst, key []byte) ([]byte, error) {
	if extended, ok := reader.(ExtendedReader); ok {
		return extended.AppendKeyJSON(dst, key)
	}
	return reader.AppendJSON(dst, key)
}
