package rowscodec

import (
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/replication/peerpb"
)

// The codec reads what Protobuf's library reads, and writes it back.
func FuzzRowsReply(f *testing.F) {
	seed, _ := proto.Marshal(&peerpb.RowsReply{Found: []*peerpb.RowsFound{{Looked: 300, Rows: []byte("rows")}, {}, {Looked: 1}}})
	f.Add(seed)
	f.Add(seed[:7])
	f.Fuzz(func(t *testing.T, b []byte) {
		var got, want, again peerpb.RowsReply
		err := New().Unmarshal(mem.BufferSlice{mem.SliceBuffer(b[:len(b)/2]), mem.SliceBuffer(b[len(b)/2:])}, &got)
		if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, &want) != nil {
			return
		}
		if err != nil || !proto.Equal(&got, &want) {
			t.Fatalf("read %v, %v; want %v", &got, err, &want)
		}
		data, err := New().Marshal(&got)
		if err != nil || proto.Unmarshal(data.Materialize(), &again) != nil || !proto.Equal(&again, &want) {
			t.Fatalf("wrote %v, %v; want %v", &again, err, &want)
		}
	})
}

// Unmarshal would drop a field that was added to state.proto.
func TestCodecKnowsAllFields(t *testing.T) {
	count := func(m proto.Message) int { return m.ProtoReflect().Descriptor().Fields().Len() }
	if reply, found := count(new(peerpb.RowsReply)), count(new(peerpb.RowsFound)); reply != 1 || found != 2 {
		t.Errorf("RowsReply has %d fields and RowsFound %d: add the new one to Unmarshal", reply, found)
	}
}
