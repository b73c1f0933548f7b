package centrifuge

import (
	"encoding/binary"
	"slices"
	"strconv"

	cf "github.com/centrifugal/protocol"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file encodes a page of a history one publication at a time. The library encodes only whole replies, whose
// structs would take ten times the memory of a page of short records.

// MaxPage is the length of the longest answer to a history, in bytes.
const MaxPage = 8 << 20

// ErrPageTooLarge refuses a page instead of cutting it, because apps take a short page for the last one.
var ErrPageTooLarge = &protocol.Error{
	Code:    protocol.CodeTooLarge,
	Message: "this page of the history would have more than 8 MiB: ask for fewer records with a lower limit",
}

const (
	// pageMargin is enough for all that a page's frame has before its publications, and for all after them but the epoch.
	pageMargin = 64

	// mergedMark ends the epoch of a page with records of several partitions. Such an epoch is the end of all
	// partitions, so with the offset of a record it would skip the rest of the history.
	mergedMark = "/merged"
)

// Page returns the frame that answers a history. If that would have more than room bytes, the error is ErrPageTooLarge.
func (e Encoding) Page(m *protocol.Past, room int) ([]byte, *protocol.Error) {
	epoch := string(appendEpoch(nil, m.At))
	margins := 2*pageMargin + len(epoch)
	frame := make([]byte, pageMargin)
	if room > MaxFrame { // A large buffer that grew step by step would leave several times its size as garbage.
		frame = make([]byte, pageMargin, room)
	}
	var one []byte
	oe := m.Read(func(r protocol.PastRecord) *protocol.Error {
		pub := e.publication(m.Subject, wsframe.Payload(r.Frame), r.Offset)
		one = e.appendElement(one[:0], pub)
		if len(one)+margins > MaxFrame { // As in a subscription, so that every SDK can take a page of one record.
			e.dropValue(pub)
			one = e.appendElement(one[:0], pub)
		}
		if e == JSON && len(frame) > pageMargin {
			frame = append(frame, ',')
		}
		if len(frame)-pageMargin+len(one)+margins > room {
			return ErrPageTooLarge
		}
		if m.Reverse { // The whole page is reversed below, which restores the bytes of each publication.
			slices.Reverse(one)
		}
		frame = append(frame, one...)
		return nil
	})
	if oe != nil {
		return nil, oe
	}
	if m.Reverse {
		slices.Reverse(frame[pageMargin:])
	}
	if len(m.At) > 1 && len(frame) > pageMargin {
		epoch += mergedMark
	}
	return e.enclosePage(frame, uint32(m.ID), epoch, uint64(m.NextOffset)), nil
}

// These are the numbers of Reply.id, Reply.history and the fields of HistoryResult in Protobuf.
const (
	fieldID, fieldHistory                      = 1, 11
	fieldPublications, fieldEpoch, fieldOffset = 1, 2, 3
)

// appendElement appends a publication as an element of HistoryResult.publications.
func (e Encoding) appendElement(dst []byte, pub *cf.Publication) []byte {
	if e == JSON {
		return pub.AppendJSON(dst)
	}
	size := pub.SizeCF()
	dst = binary.AppendUvarint(protowire.AppendTag(dst, fieldPublications, protowire.BytesType), uint64(size))
	dst = slices.Grow(dst, size)[:len(dst)+size]
	if _, err := pub.MarshalToSizedBufferCF(dst); err != nil {
		panic("cannot encode a publication: " + err.Error()) // Its fields are only bytes, texts and numbers.
	}
	return dst
}

// enclosePage makes a frame of the publications that follow pageMargin unused bytes, without moving them.
func (e Encoding) enclosePage(frame []byte, id uint32, epoch string, offset uint64) []byte {
	var head []byte
	kind := byte(wsframe.Text)
	if e == JSON {
		head = append(strconv.AppendUint([]byte(`{"id":`), uint64(id), 10), `,"history":{"publications":[`...)
		frame = append(frame, `],"epoch":"`+epoch+`","offset":`...)
		frame = append(strconv.AppendUint(frame, offset, 10), "}}"...)
	} else {
		kind = wsframe.Binary
		frame = protowire.AppendString(protowire.AppendTag(frame, fieldEpoch, protowire.BytesType), epoch)
		frame = binary.AppendUvarint(protowire.AppendTag(frame, fieldOffset, protowire.VarintType), offset)
		size := len(frame) - pageMargin
		reply := binary.AppendUvarint(protowire.AppendTag(nil, fieldID, protowire.VarintType), uint64(id))
		reply = binary.AppendUvarint(protowire.AppendTag(reply, fieldHistory, protowire.BytesType), uint64(size))
		head = append(binary.AppendUvarint(nil, uint64(len(reply)+size)), reply...)
	}
	head = append(wsframe.AppendHead(nil, kind, len(head)+len(frame)-pageMargin), head...)
	frame = frame[pageMargin-len(head):]
	copy(frame, head)
	return frame
}
