// Package vectortext decodes the vector from which a client resumes. It has the same JSON form in ops and in URLs.
package vectortext

import (
	"math"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

const vectorForm = " must be a list of positions [partition, epoch, seqno], three non-negative integers each"

// SetResume decodes resume from a URL. An empty text or vector means that the client has no position.
func SetResume(op *protocol.Op, text string) (err error) {
	text = strings.TrimSpace(text)
	if text == "" || text == "null" || text == "undefined" {
		return nil
	}
	if !jsontext.Valid([]byte(text)) {
		return protocol.BadRequest("resume" + vectorForm)
	}
	op.Resume, err = Decode([]byte(text))
	op.Resumed = len(op.Resume) > 0
	return err
}

// DecodeBefore decodes before from a URL. It takes no empty text for "from the end", because a client that has lost its
// vector would then get records twice.
func DecodeBefore(text string) ([]protocol.PartitionPosition, error) {
	vector := []byte(strings.TrimSpace(text))
	if !jsontext.Valid(vector) {
		return nil, protocol.BadRequest("before" + vectorForm + ": send the at of the first subbed, or Tidewire-Before; for the first page, write last=100 instead")
	}
	return decode("before", vector)
}

// Decode decodes a vector, in any order. It checks that no partition appears twice. Whether
// each exists is checked later, with the topic.
func Decode(text []byte) ([]protocol.PartitionPosition, error) { return decode("resume", text) }

func decode(name string, text []byte) ([]protocol.PartitionPosition, error) {
	if text[0] != '[' {
		return nil, protocol.BadRequest(name + vectorForm)
	}
	var vector []protocol.PartitionPosition
	err := jsontext.EachElement(text, func(value []byte) error {
		if len(vector) == limits.MaxPositions {
			return protocol.BadRequest(name + " must have at most " + strconv.Itoa(limits.MaxPositions) + " positions")
		}
		p, err := decodePosition(name, value)
		vector = append(vector, p)
		return err
	})
	if err != nil {
		return nil, err
	}
	if twice := protocol.SortVector(vector); twice >= 0 {
		return nil, protocol.BadRequest(name + " names partition " + strconv.Itoa(int(twice)) + " twice")
	}
	return vector, nil
}

func decodePosition(name string, text []byte) (p protocol.PartitionPosition, err error) {
	var n [3]uint64
	i := 0
	if text[0] == '[' {
		err = jsontext.EachElement(text, func(value []byte) error {
			limit, ok := uint64(protocol.MaxSeqno), false
			if i == 0 {
				limit = math.MaxInt32
			}
			if i < len(n) {
				n[i], ok = jsontext.Number(value, limit)
			}
			i++
			if !ok {
				return protocol.BadRequest(name + vectorForm)
			}
			return nil
		})
	}
	if err == nil && i != len(n) {
		err = protocol.BadRequest(name + vectorForm)
	}
	return protocol.PartitionPosition{Partition: int32(n[0]), Position: bridge.Position{Epoch: bridge.Epoch(n[1]), Seqno: bridge.Seqno(n[2])}}, err
}
