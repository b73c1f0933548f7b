package schema

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// extensions has the extensions that can occur in a type. It does not change after findExtensions, and may be nil.
type extensions struct {
	byNumber map[extensionNumber]protoreflect.ExtensionTypeDescriptor
	byName   map[protoreflect.FullName]protoreflect.ExtensionTypeDescriptor
	// files has the names of the extending files that define one of them. The schema's own name is empty.
	files map[string]bool
	// skipped says why other extensions are left out.
	skipped []error
	// messages has all types that can occur.
	messages map[protoreflect.FullName]protoreflect.MessageDescriptor
	// hasWideMessage is the result of repeatsWideMessage.
	hasWideMessage bool
}

type extensionNumber struct {
	of     protoreflect.FullName
	number protoreflect.FieldNumber
}

func extensionNumberOf(f protoreflect.FieldDescriptor) extensionNumber {
	return extensionNumber{f.ContainingMessage().FullName(), f.Number()}
}

// An extensionSearch follows the fields and extensions of messages.
type extensionSearch struct {
	*extensions
	// inAny has the types that an Any can have.
	inAny      []protoreflect.MessageDescriptor
	byExtendee map[protoreflect.FullName][]definedExtension
	// definitions lists the extensions of each extensionNumber and of each full name.
	definitions map[any][]definedExtension
}

type definedExtension struct {
	protoreflect.FieldDescriptor
	file string
}

func (d definedExtension) String() string {
	if d.file == "" {
		return string(d.FullName())
	}
	return fmt.Sprintf("%s in %s", d.FullName(), d.file)
}

// findExtensions returns the extensions that can occur in root, or in any message of the file if root is nil. The file,
// its imports or the extending files define them.
func findExtensions(file linker.File, root protoreflect.MessageDescriptor, extending map[string]linker.File) *extensions {
	s := extensionSearch{
		extensions: &extensions{
			byNumber: make(map[extensionNumber]protoreflect.ExtensionTypeDescriptor),
			byName:   make(map[protoreflect.FullName]protoreflect.ExtensionTypeDescriptor),
			files:    make(map[string]bool),
			messages: make(map[protoreflect.FullName]protoreflect.MessageDescriptor),
		},
		byExtendee:  make(map[protoreflect.FullName][]definedExtension),
		definitions: make(map[any][]definedExtension),
	}
	for _, f := range withImports(file) {
		s.define(f, "")
		if f.Package() != "google.protobuf" { // Otherwise each custom option would count.
			s.inAny = append(s.inAny, messagesIn(f)...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(extending)) {
		s.define(extending[name], name)
	}
	pending := []protoreflect.MessageDescriptor{root}
	if root == nil {
		pending = messagesIn(file)
	}
	for i := 0; i < len(pending); i++ {
		if m := pending[i]; m != nil && s.messages[m.FullName()] == nil {
			s.messages[m.FullName()] = m
			pending = append(pending, s.visit(m)...)
		}
	}
	s.hasWideMessage = s.repeatsWideMessage()
	return s.extensions
}

// withImports returns a file and all that it needs.
func withImports(file protoreflect.FileDescriptor) []protoreflect.FileDescriptor {
	files, seen := []protoreflect.FileDescriptor{file}, make(map[string]bool)
	for i := 0; i < len(files); i++ {
		for j, imports := 0, files[i].Imports(); j < imports.Len(); j++ {
			if imported := imports.Get(j); !seen[imported.Path()] {
				seen[imported.Path()] = true
				files = append(files, imported.FileDescriptor)
			}
		}
	}
	return files
}

// A protobufScope is a file or a message.
type protobufScope interface {
	Messages() protoreflect.MessageDescriptors
	Extensions() protoreflect.ExtensionDescriptors
}

// messagesIn returns the messages that a scope defines, at any depth.
func messagesIn(scope protobufScope) (all []protoreflect.MessageDescriptor) {
	for i := range scope.Messages().Len() {
		m := scope.Messages().Get(i)
		all = append(append(all, m), messagesIn(m)...)
	}
	return all
}

func (s *extensionSearch) define(scope protobufScope, file string) {
	for i := range scope.Extensions().Len() {
		d := definedExtension{scope.Extensions().Get(i), file}
		s.byExtendee[extensionNumberOf(d).of] = append(s.byExtendee[extensionNumberOf(d).of], d)
		for _, key := range []any{extensionNumberOf(d), d.FullName()} {
			s.definitions[key] = append(s.definitions[key], d)
		}
	}
	for i := range scope.Messages().Len() {
		s.define(scope.Messages().Get(i), file)
	}
}

// visit adds the extensions of a message, and returns the types of its fields. The type of a scalar is nil.
func (s *extensionSearch) visit(m protoreflect.MessageDescriptor) (types []protoreflect.MessageDescriptor) {
	if m.FullName() == "google.protobuf.Any" {
		return s.inAny
	}
	for i := range m.Fields().Len() {
		types = append(types, m.Fields().Get(i).Message())
	}
	for _, d := range s.byExtendee[m.FullName()] {
		if err := s.conflict(m, d); err != nil {
			s.skipped = append(s.skipped, fmt.Errorf("the extension %s is left out: %w", d, err))
			continue
		}
		typed := dynamicpb.NewExtensionType(d.FieldDescriptor).TypeDescriptor()
		s.byNumber[extensionNumberOf(d)], s.byName[d.FullName()], s.files[d.file] = typed, typed, true
		types = append(types, d.Message())
	}
	return types
}

// conflict refuses an extension that could show the content of another field, which a projection may hide.
func (s *extensionSearch) conflict(m protoreflect.MessageDescriptor, d definedExtension) error {
	if !m.ExtensionRanges().Has(d.Number()) {
		return fmt.Errorf("%s does not allow its number", m.FullName())
	}
	if f := m.Fields().ByJSONName("[" + string(d.FullName()) + "]"); f != nil {
		return fmt.Errorf("%s has the same name in JSON", f.FullName())
	}
	for _, key := range []any{extensionNumberOf(d), d.FullName()} {
		for _, other := range s.definitions[key] {
			if other.file == "" && d.file != "" {
				return fmt.Errorf("%s has the same number or name, and %w", other, ErrOwnExtension)
			}
			if (other.file == "") == (d.file == "") && (other.file != d.file || other.FullName() != d.FullName()) {
				return fmt.Errorf("%s has the same number or name, so remove one of them", other)
			}
		}
	}
	return nil
}

// ErrOwnExtension means that an extension yields to one of the schema itself, which is all that protoc would know.
var ErrOwnExtension = errors.New("is used, because the type's file defines or imports it")

// field returns the field or extension with a number, or nil.
func (x *extensions) field(m protoreflect.MessageDescriptor, number protoreflect.FieldNumber) protoreflect.FieldDescriptor {
	if f := m.Fields().ByNumber(number); f != nil || x == nil {
		return f
	}
	return x.byNumber[extensionNumber{m.FullName(), number}]
}

// of returns the extensions of a message, in the order in which its JSON has them.
func (x *extensions) of(m protoreflect.MessageDescriptor) (fields []protoreflect.FieldDescriptor) {
	if m.ExtensionRanges().Len() == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(x.byName)) {
		if f := x.byName[name]; extensionNumberOf(f).of == m.FullName() {
			fields = append(fields, f)
		}
	}
	return fields
}

// FindExtensionByName implements protoregistry.ExtensionTypeResolver.
func (x *extensions) FindExtensionByName(name protoreflect.FullName) (protoreflect.ExtensionType, error) {
	if x == nil || x.byName[name] == nil {
		return nil, protoregistry.NotFound
	}
	return x.byName[name].Type(), nil
}

// FindExtensionByNumber implements protoregistry.ExtensionTypeResolver.
func (x *extensions) FindExtensionByNumber(of protoreflect.FullName, number protoreflect.FieldNumber) (protoreflect.ExtensionType, error) {
	if x == nil || x.byNumber[extensionNumber{of, number}] == nil {
		return nil, protoregistry.NotFound
	}
	return x.byNumber[extensionNumber{of, number}].Type(), nil
}
