// Package rowscodec is gRPC's codec for Protobuf, except that the rows of a list come from spare
// slices and go back there. They would be most of the garbage of a crowd on an edge node and its voter.
package rowscodec

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidewire/tidewire/internal/spare"
	"github.com/tidewire/tidewire/replication/peerpb"
)

type codec struct{ encoding.CodecV2 }

// New returns the codec. It takes the rows out of a RowsReply that it encodes.
func New() encoding.CodecV2 { return codec{encoding.GetCodecV2(proto.Name)} }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := c.CodecV2.Marshal(v)
	if reply, ok := v.(*peerpb.RowsReply); ok {
		for _, found := range reply.GetFound() {
			spare.Put(found.Rows)
			found.Rows = nil
		}
	}
	return data, err
}

// The numbers of fields in state.proto.
const foundField, lookedField, rowsField = 1, 1, 3

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	reply, ok := v.(*peerpb.RowsReply)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	return eachField(whole.ReadOnlyData(), func(field protowire.Number, kind protowire.Type, value []byte) error {
		if field != foundField || kind != protowire.BytesType {
			return nil
		}
		found := new(peerpb.RowsFound)
		reply.Found = append(reply.Found, found)
		message, _ := protowire.ConsumeBytes(value)
		return eachField(message, func(field protowire.Number, kind protowire.Type, value []byte) error {
			switch {
			case field == lookedField && kind == protowire.VarintType:
				looked, _ := protowire.ConsumeVarint(value)
				found.Looked = uint32(looked)
			case field == rowsField && kind == protowire.BytesType:
				rows, _ := protowire.ConsumeBytes(value)
				found.Rows = append(spare.Get(len(rows)), rows...)
			}
			return nil
		})
	})
}

// eachField calls f with each field of a message. Its value is complete, and still encoded.
func eachField(b []byte, f func(protowire.Number, protowire.Type, []byte) error) error {
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		_, _, tag := protowire.ConsumeTag(b)
		if err := f(field, kind, b[tag:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}
