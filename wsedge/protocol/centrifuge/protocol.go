// Package centrifuge is the client protocol of Centrifugo, which its SDKs use. It decodes commands
// from JSON or Protobuf, and encodes replies and pushes as WebSocket frames. position.go explains
// how a subscription's position becomes an epoch and an offset.
package centrifuge

import (
	"encoding/binary"
	"net/http"
	"slices"
	"strings"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Subprotocol names the Protobuf encoding in the handshake. Clients that use JSON name none.
const Subprotocol = "centrifuge-protobuf"

// Protocol is the protocol of one session, with its state.
type Protocol struct {
	Encoding
	offsets Offsets
	client  string // the session's name, for the answer to connect
	ping    uint32 // seconds
	bye     string // why the session ends; empty: it does not
	refused bool   // its token was refused for good, and the client got that answer
	tries   tries  // owned by the session's reader

	latest *subscription // the latest subscription
	// ended has the subscriptions that have ended and that the client should start again, by
	// channel.
	ended map[string]*subscription
	kept  int // how many positions ended has, see maxEnded
}

// New makes the protocol for the client that has sent a handshake.
func New(r *http.Request, offsets Offsets) *Protocol {
	p := &Protocol{offsets: offsets}
	q := r.URL.Query()
	if slices.ContainsFunc(r.Header.Values("Sec-WebSocket-Protocol"), func(v string) bool { return strings.Contains(v, Subprotocol) }) ||
		// Older clients ask for it in the URL.
		q.Get("format") == "protobuf" || q.Get("cf_protocol") == "protobuf" {
		p.Encoding = Protobuf
	}
	return p
}

// Encoding is how messages are encoded.
type Encoding uint8

const (
	JSON     Encoding = iota // text frames; messages are objects, separated by newlines
	Protobuf                 // binary frames; each message follows its length
)

func (e Encoding) typ() cf.Type {
	if e == Protobuf {
		return cf.TypeProtobuf
	}
	return cf.TypeJSON
}

// MaxFrame is the length of the longest frame with one record, in bytes: iOS closes a connection after a longer one.
// Only a page of a history may be longer, because the app chooses its size.
const MaxFrame = 1 << 20

// AppendPing appends an empty reply, which is a ping for the SDKs.
func (e Encoding) AppendPing(dst []byte) []byte {
	if e == Protobuf {
		return append(dst, wsframe.Binary, 1, 0)
	}
	return append(dst, wsframe.Text, 2, '{', '}')
}

// appendReply appends the frame of a reply.
func (e Encoding) appendReply(dst []byte, r *cf.Reply) []byte {
	text, err := cf.GetReplyEncoder(e.typ()).Encode(r)
	if err != nil {
		panic("cannot encode a reply: " + err.Error()) // its data was checked before
	}
	dst, at := wsframe.Begin(dst)
	if e == Protobuf {
		dst[at] = wsframe.Binary
		dst = binary.AppendUvarint(dst, uint64(len(text)))
	}
	return wsframe.End(append(dst, text...), at)
}
