package schemafiles

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// protoFiles is an index of Protobuf files. Only those that a topic needs are linked, so the others may lack imports,
// or have a syntax that the parser does not know.
type protoFiles struct {
	byPath          map[string]*protoFile
	byMessage       map[string][]*protoFile
	enums           []string
	unparsed        []*protoFile
	isDescriptorSet bool
}

type protoFile struct {
	file
	imports []string
	digest  [sha256.Size]byte // It covers the descriptor without its name and comments.
	err     error             // It says why the file cannot be parsed.
}

func newProtoFiles() *protoFiles {
	return &protoFiles{byPath: make(map[string]*protoFile), byMessage: make(map[string][]*protoFile)}
}

func parseProtoFiles(files []file) (*protoFiles, error) {
	p := newProtoFiles()
	for _, f := range files {
		if suffixOf(f.path) != protoSuffix {
			continue
		}
		descriptor, err := parseProto(f)
		if err != nil {
			p.byPath[f.path] = &protoFile{file: f, err: err}
			p.unparsed = append(p.unparsed, p.byPath[f.path])
			continue
		}
		if err := p.add(f, descriptor); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func parseProto(f file) (_ *descriptorpb.FileDescriptorProto, err error) {
	defer func() {
		// The operator needs the name of the file more than the library's stack.
		if fault := recover(); fault != nil {
			err = fmt.Errorf("%s: cannot be parsed: %v", f.path, fault)
		}
	}()
	errs := reporter.NewHandler(nil)
	tree, err := parser.Parse(f.path, strings.NewReader(f.text), errs)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ResultFromAST(tree, true, errs)
	if err != nil {
		return nil, err
	}
	return parsed.FileDescriptorProto(), nil
}

func (p *protoFiles) add(source file, descriptor *descriptorpb.FileDescriptorProto) error {
	descriptor.Name, descriptor.SourceCodeInfo = nil, nil
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(descriptor)
	if err != nil {
		return fmt.Errorf("%s: %w", source.path, err)
	}
	f := &protoFile{file: source, imports: descriptor.Dependency, digest: sha256.Sum256(encoded)}
	p.byPath[f.path] = f
	p.addTypes(f, descriptor.GetPackage(), descriptor.MessageType, descriptor.EnumType)
	return nil
}

func (p *protoFiles) addTypes(f *protoFile, scope string, messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto) {
	for _, e := range enums {
		p.enums = append(p.enums, fullName(scope, e.GetName()))
	}
	for _, m := range messages {
		if !m.GetOptions().GetMapEntry() {
			name := fullName(scope, m.GetName())
			p.byMessage[name] = append(p.byMessage[name], f)
			p.addTypes(f, name, m.NestedType, m.EnumType)
		}
	}
}

// fileOf returns the file that defines a message.
func (p *protoFiles) fileOf(message string) (*protoFile, error) {
	// An older copy of a file must not stand in for one with a mistake.
	name := message[strings.LastIndexByte(message, '.')+1:]
	for _, f := range p.unparsed {
		if slices.ContainsFunc(messageDefinition.FindAllStringSubmatch(f.text, -1), func(match []string) bool { return match[1] == name }) {
			return nil, f.err
		}
	}
	defining := p.byMessage[message]
	if len(defining) == 0 {
		err := undefinedError("Protobuf message", message, slices.Collect(maps.Keys(p.byMessage)))
		if len(p.unparsed) > 0 {
			err = fmt.Errorf("%w. A file was skipped: %w", err, p.unparsed[0].err)
		}
		return nil, err
	}
	for _, other := range defining {
		if other.digest != defining[0].digest {
			return nil, fmt.Errorf("both %s and %s define %s: keep only the newest, which reads older records too", defining[0].path, other.path, message)
		}
	}
	return defining[0], nil
}

var messageDefinition = regexp.MustCompile(`\bmessage\s+(\w+)`)

// compile links a message with all that its file imports.
func (p *protoFiles) compile(message string) (version, error) {
	root, err := p.fileOf(message)
	if err != nil {
		return version{}, err
	}
	imports := make(map[string]*protoFile)
	if err := p.collectImports(root, imports); err != nil {
		return version{}, err
	}
	s := port.Schema{Type: "PROTOBUF", Text: root.text}
	digests := slices.Clone(root.digest[:])
	for _, name := range slices.Sorted(maps.Keys(imports)) {
		s.References = append(s.References, port.SchemaReference{Name: name, Text: imports[name].text})
		digests = append(digests, imports[name].digest[:]...)
	}
	plain, err := schema.NewPlain(s, message, false)
	if err != nil {
		return version{}, p.linkError(err, root, imports)
	}
	return version{Plain: plain, path: root.path, digest: sha256.Sum256(digests)}, nil
}

var standardImports = protocompile.WithStandardImports(protocompile.CompositeResolver{})

// collectImports adds the files that f needs, under the names by which they are imported.
func (p *protoFiles) collectImports(f *protoFile, imports map[string]*protoFile) error {
	for _, name := range f.imports {
		_, notStandard := standardImports.FindFileByPath(name)
		isBuiltIn := p.byPath[name] == nil && (strings.HasPrefix(name, "google/type/") || strings.HasPrefix(name, "confluent/"))
		if notStandard == nil || isBuiltIn || imports[name] != nil {
			continue
		}
		found, err := p.findImport(f, name)
		if err != nil {
			return err
		}
		if found.err != nil {
			return found.err
		}
		imports[name] = found
		if err := p.collectImports(found, imports); err != nil {
			return err
		}
	}
	return nil
}

// findImport also accepts a longer or shorter path if only one file has it. The folder may be above or below the root
// that protoc is given, and a ConfigMap has no subfolders.
func (p *protoFiles) findImport(from *protoFile, name string) (*protoFile, error) {
	if f := p.byPath[name]; f != nil {
		return f, nil
	}
	if p.isDescriptorSet {
		return nil, fmt.Errorf("%s imports %s, which the descriptor set lacks: give protoc the flag --include_imports", from.path, name)
	}
	var matches []string
	for other := range p.byPath {
		if other != from.path && (strings.HasSuffix(other, "/"+name) || strings.HasSuffix(name, "/"+other)) {
			matches = append(matches, other)
		}
	}
	if len(matches) == 1 {
		return p.byPath[matches[0]], nil
	}
	at := from.lineAt(max(strings.Index(from.text, `"`+name+`"`), strings.Index(from.text, `'`+name+`'`)))
	if len(matches) > 1 {
		return nil, fmt.Errorf("%s: the import %q matches several files: %s", at, name, someOf(matches))
	}
	return nil, fmt.Errorf("%s: TIDEWIRE_SCHEMA_FILES lacks the import %q%s", at, name, suggest(name, slices.Collect(maps.Keys(p.byPath))))
}

// unknownType finds the name in an error for which the linker has no type. Only the suggestion depends on it.
var unknownType = regexp.MustCompile(`unknown type ([\w.]+)`)

// linkError gives an error of the compiler the path of its file in the folder.
func (p *protoFiles) linkError(err error, root *protoFile, imports map[string]*protoFile) error {
	var located reporter.ErrorWithPos
	if !errors.As(err, &located) {
		return fmt.Errorf("%s: %w", root.path, err)
	}
	at, f := located.GetPosition(), root
	if imported := imports[at.Filename]; imported != nil {
		f = imported
	}
	hint := ""
	if match := unknownType.FindStringSubmatch(err.Error()); match != nil {
		hint = ": correct the name, or import its file" + suggest(match[1], slices.AppendSeq(slices.Clone(p.enums), maps.Keys(p.byMessage)))
	}
	return fmt.Errorf("%s:%d: %w%s", f.path, at.Line, located.Unwrap(), hint)
}
