package schema

import (
	"sync"
	"testing"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/reporter"

	"github.com/tidewire/tidewire/bridge"
)

// Raft groups and replays share a reader. Each Any with an imported type made it write to the linker's map of used
// imports, and the node ended with "concurrent map writes".
func TestAnyOfAnImportedTypeIsReadConcurrently(t *testing.T) {
	r, err := newProtobuf(bridge.Schema{
		Type:       "PROTOBUF",
		Text:       `syntax = "proto3"; import "google/protobuf/any.proto"; import "paid.proto"; message Event { google.protobuf.Any what = 1; }`,
		References: []bridge.SchemaReference{{Name: "paid.proto", Text: `syntax = "proto3"; message Paid { int32 cents = 1; }`}},
	})
	if err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for range 2000 {
				got, err := r.AppendJSON(nil, []byte("\x00\x0a\x0b\x0a\x05/Paid\x12\x02\x08\x2a"))
				if string(got) != `{"what":{"@type":"/Paid","cents":42}}` {
					t.Errorf("got %s, %v", got, err)
					return
				}
			}
		})
	}
	readers.Wait()
	// The crash needs two writes at the same moment, but the linker's warning shows whether there was any.
	isUnused := false
	r.file.(linker.Result).CheckForUnusedImports(reporter.NewHandler(reporter.NewReporter(nil, func(reporter.ErrorWithPos) { isUnused = true })))
	if !isUnused {
		t.Error("reading a record has changed the compiled schema")
	}
}
