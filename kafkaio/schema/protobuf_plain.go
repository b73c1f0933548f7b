package schema

import (
	"fmt"
	"maps"
	"slices"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/bridge"
)

// An ExtensionReport says what NewPlainProtobuf has made of extensions.
type ExtensionReport struct {
	// Revision is empty unless release 4f2380a1 converted the type differently. Nodes store a digest of it.
	Revision string
	Used     []string // These are the sorted names of the files whose extensions can occur in the message.
	Skipped  []error  // These say why other files are left out.
}

// NewPlainProtobuf compiles the Protobuf message that has a full name, with the extensions of files that its schema
// does not import. Each of these is compiled by itself, so one with a mistake is only skipped.
func NewPlainProtobuf(s bridge.Schema, message string, extending map[string]bridge.Schema) (*Plain, ExtensionReport, error) {
	var report ExtensionReport
	p, err := contained(func() (*Plain, error) {
		r, err := newProtobuf(s)
		if err != nil {
			return nil, err
		}
		if r.plain, err = messageIn(r.file, message); err != nil {
			return nil, err
		}
		p := &Plain{schema: s, message: message, extending: make(map[string]linker.File)}
		for _, name := range slices.Sorted(maps.Keys(extending)) {
			file, err := contained(func() (linker.File, error) { return compileProtobuf(extending[name], true) })
			if err != nil {
				report.Skipped = append(report.Skipped, fmt.Errorf("the extensions of %s are left out: %w", name, err))
				continue
			}
			p.extending[name] = file
		}
		r.extensions = findExtensions(r.file, r.plain, p.extending)
		r.extensions.addTo(&report)
		p.values = codec{read: containedReader{r}, write: containedWriter(r.writer(r.plain, "", false))}
		ofKeys := *r
		ofKeys.refusesUnknown = true
		p.keys = codec{read: containedReader{&ofKeys}, write: containedWriter(r.writer(r.plain, "", true))}
		return p, nil
	})
	return p, report, err
}

func (x *extensions) addTo(r *ExtensionReport) {
	r.Skipped = append(r.Skipped, x.skipped...)
	r.Used = slices.DeleteFunc(slices.Sorted(maps.Keys(x.files)), func(name string) bool { return name == "" })
	for _, name := range slices.Sorted(maps.Keys(x.byName)) {
		r.Revision += "[" + string(name) + "]"
	}
	if x.hasWideMessage {
		r.Revision += "oneof"
	}
}

// wideBytes is the size of the names of a message's optional fields and oneof members from which release 4f2380a1
// withheld ordinary records. It counted them all for each message, and one of four bytes has room for few more.
const wideBytes = 192

// repeatsWideMessage reports whether release 4f2380a1 may have withheld records that are readable now. A message that
// does not repeat always had enough room.
func (x *extensions) repeatsWideMessage() bool {
	var pending []protoreflect.MessageDescriptor
	for _, m := range x.messages {
		for i := range m.Fields().Len() {
			if f := m.Fields().Get(i); f.Cardinality() == protoreflect.Repeated {
				pending = append(pending, f.Message())
			}
		}
	}
	seen := make(map[protoreflect.FullName]bool)
	for i := 0; i < len(pending); i++ {
		m, names := pending[i], 0
		if m == nil || seen[m.FullName()] {
			continue
		}
		seen[m.FullName()] = true
		for j := range m.Fields().Len() {
			if f := m.Fields().Get(j); f.HasPresence() {
				names += nameBytes(f)
				pending = append(pending, f.Message())
			}
		}
		if names > wideBytes {
			return true
		}
	}
	return false
}
