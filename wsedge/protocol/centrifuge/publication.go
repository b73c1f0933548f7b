package centrifuge

import (
	"encoding/base64"
	"strings"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// The tags that Tidewire adds to those from a record's headers. An app sees nothing else of a
// record except its value and offset.
const (
	tagTime    = "tidewire-ts"      // Kafka's timestamp, in unix milliseconds
	tagSubject = "tidewire-subject" // the record's subject, if it is not the channel
	tagNull    = "tidewire-null"    // "true": the value is null, not a JSON null or an empty text
	tagLarge   = "tidewire-too-large"
	tagLeft    = "tidewire-left" // "true": the record no longer fits the filter

	tagOurs = "tidewire-"
)

// AppendPublication appends the frame that sends a record to the subscribers of a channel. frame is
// the cached frame, offset the record's in Kafka. If the result would be longer than MaxFrame, the
// record is sent without its value.
func (e Encoding) AppendPublication(dst []byte, channel string, frame []byte, offset bridge.Offset) []byte {
	push := &cf.Push{Channel: channel, Pub: e.publication(channel, wsframe.Payload(frame), offset)}
	from := len(dst)
	if dst = e.appendReply(dst, &cf.Reply{Push: push}); len(dst)-from <= MaxFrame {
		return dst
	}
	e.dropValue(push.Pub)
	return e.appendReply(dst[:from], &cf.Reply{Push: push})
}

// dropValue removes everything from a publication that is too long for a frame, except what
// identifies it. The subject stays too, unless it is itself too long.
func (e Encoding) dropValue(pub *cf.Publication) {
	subject := pub.Tags[tagSubject]
	pub.Data, pub.Tags = e.null(), map[string]string{tagLarge: "true", tagTime: pub.Tags[tagTime]}
	if subject != "" && len(subject) <= maxKeptSubject {
		pub.Tags[tagSubject] = subject
	}
}

const maxKeptSubject = 64 << 10

// publication converts a msg of Tidewire's own protocol, which package native has encoded.
func (e Encoding) publication(channel string, msg []byte, offset bridge.Offset) *cf.Publication {
	pub := &cf.Publication{Offset: uint64(offset) + 1, Data: e.null(), Tags: make(map[string]string, 1)}
	_ = jsontext.EachField(msg, func(name, value []byte) error {
		switch string(name) {
		case `"subject"`:
			if subject, _ := jsontext.Unquote(value); subject != channel {
				pub.Tags[tagSubject] = subject
			}
		case `"ts"`:
			pub.Tags[tagTime] = string(value)
		case `"headers"`:
			addHeaders(pub.Tags, value)
		case `"null"`:
			pub.Tags[tagNull] = "true"
		case `"left"`:
			pub.Tags[tagLeft] = "true"
		case `"data"`:
			pub.Data = value
		case `"text"`:
			if pub.Data = value; e == Protobuf {
				text, _ := jsontext.Unquote(value)
				pub.Data = cf.Raw(text)
			}
		case `"b64"`:
			if e == Protobuf {
				pub.Data, _ = base64.StdEncoding.AppendDecode(nil, value[1:len(value)-1])
			} else {
				pub.Data = append(append([]byte(`{"b64":`), value...), '}')
			}
		}
		return nil
	})
	if e == JSON {
		pub.Data = jsontext.OneLine(pub.Data) // the SDKs would split it at a line break
	}
	return pub
}

// null returns the data of a record without a value.
func (e Encoding) null() cf.Raw {
	if e == Protobuf {
		return nil
	}
	return cf.Raw("null")
}

// addHeaders turns headers into tags, which are strings: null becomes an empty string, and values
// that are not UTF-8 stay in base64.
func addHeaders(tags map[string]string, headers []byte) {
	_ = jsontext.EachField(headers, func(name, value []byte) error {
		key, _ := jsontext.Unquote(name)
		switch value[0] {
		case '"':
			tags[key], _ = jsontext.Unquote(value)
		case '{':
			tags[key] = strings.TrimSuffix(strings.TrimPrefix(string(value), `{"b64":"`), `"}`)
		default:
			tags[key] = ""
		}
		return nil
	})
}
