package schemafiles

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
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
	byBase          map[string][]*protoFile // The key is the last segment of the path.
	extending       []*protoFile
	enums           []string
	unparsed        []*protoFile
	isDescriptorSet bool
}

type protoFile struct {
	file
	pkg         string
	imports     []string
	importSpans []span // They say where the text has the quoted names of the imports.
	// extendable has the messages that allow extensions, without their scopes.
	extendable []string
	extensions []extension
	digest     [sha256.Size]byte // It covers the descriptor without its name and comments.
	err        error             // It says why the file cannot be parsed.
}

type span struct{ start, end int }

func newProtoFiles() *protoFiles {
	return &protoFiles{byPath: make(map[string]*protoFile), byMessage: make(map[string][]*protoFile), byBase: make(map[string][]*protoFile)}
}

func parseProtoFiles(files []file) (*protoFiles, error) {
	p := newProtoFiles()
	for _, f := range files {
		if suffixOf(f.path) != protoSuffix {
			continue
		}
		descriptor, spans, err := parseProto(f)
		if err != nil {
			p.index(&protoFile{file: f, err: err})
			p.unparsed = append(p.unparsed, p.byPath[f.path])
			continue
		}
		if err := p.add(f, descriptor); err != nil {
			return nil, err
		}
		p.byPath[f.path].importSpans = spans
	}
	return p, nil
}

func parseProto(f file) (_ *descriptorpb.FileDescriptorProto, imports []span, err error) {
	defer func() {
		// The operator needs the name of the file more than the library's stack.
		if fault := recover(); fault != nil {
			err = fmt.Errorf("%s: cannot be parsed: %v", f.path, fault)
		}
	}()
	errs := reporter.NewHandler(nil)
	tree, err := parser.Parse(f.path, strings.NewReader(f.text), errs)
	if err != nil {
		return nil, nil, err
	}
	parsed, err := parser.ResultFromAST(tree, true, errs)
	if err != nil {
		return nil, nil, err
	}
	for _, declaration := range tree.Decls {
		if imported, ok := declaration.(*ast.ImportNode); ok {
			name := tree.NodeInfo(imported.Name)
			imports = append(imports, span{name.Start().Offset, name.Start().Offset + len(name.RawText())})
		}
	}
	return parsed.FileDescriptorProto(), imports, nil
}

func (p *protoFiles) index(f *protoFile) {
	p.byPath[f.path] = f
	p.byBase[path.Base(f.path)] = append(p.byBase[path.Base(f.path)], f)
}

func (p *protoFiles) add(source file, descriptor *descriptorpb.FileDescriptorProto) error {
	descriptor.Name, descriptor.SourceCodeInfo = nil, nil
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(descriptor)
	if err != nil {
		return fmt.Errorf("%s: %w", source.path, err)
	}
	f := &protoFile{file: source, pkg: descriptor.GetPackage(), imports: descriptor.Dependency, digest: sha256.Sum256(encoded)}
	p.index(f)
	p.addTypes(f, f.pkg, descriptor.MessageType, descriptor.EnumType)
	f.addExtensions(f.pkg, descriptor.Extension)
	if len(f.extensions) > 0 {
		p.extending = append(p.extending, f)
	}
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
			if len(m.ExtensionRange) > 0 && f.pkg != "google.protobuf" { // The extensions of these are options.
				f.extendable = append(f.extendable, m.GetName())
			}
			f.addExtensions(name, m.Extension)
			p.addTypes(f, name, m.NestedType, m.EnumType)
		}
	}
}

func (f *protoFile) addExtensions(scope string, extensions []*descriptorpb.FieldDescriptorProto) {
	for _, x := range extensions {
		f.extensions = append(f.extensions, extension{fullName(scope, x.GetName()), lastName(x.GetExtendee()), x.GetNumber()})
	}
}

// fileOf returns the file that defines a message.
func (p *protoFiles) fileOf(message string) (*protoFile, error) {
	// An older copy of a file must not stand in for one with a mistake.
	for _, f := range p.unparsed {
		if f.mayDefine(message) {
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

var (
	messageDefinition = regexp.MustCompile(`\bmessage\s+(\w+)`)
	packageStatement  = regexp.MustCompile(`\bpackage\s+([\w.]+)\s*;`)
)

// mayDefine reports whether a file that cannot be parsed has a message's name, and names no other package.
func (f *protoFile) mayDefine(message string) bool {
	hasName := func(match []string) bool { return match[1] == lastName(message) }
	isScope := func(match []string) bool { return isInScope(message, match[1]) }
	packages := packageStatement.FindAllStringSubmatch(f.text, -1)
	return slices.ContainsFunc(messageDefinition.FindAllStringSubmatch(f.text, -1), hasName) && (packages == nil || slices.ContainsFunc(packages, isScope))
}

// compile links a message with all that its file imports, and with its extensions.
func (p *protoFiles) compile(message string) (version, error) {
	root, err := p.fileOf(message)
	if err != nil {
		return version{}, err
	}
	unit, err := p.link(root)
	if err != nil {
		return version{}, err
	}
	extending, skipped := p.extendingUnits(unit)
	schemas, notes := make(map[string]port.Schema), p.choicesIn(unit)
	for name, u := range extending {
		schemas[name], notes = u.schema(), append(notes, p.choicesIn(u)...)
	}
	plain, report, err := schema.NewPlainProtobuf(unit.schema(), message, schemas)
	if err != nil {
		return version{}, p.linkError(err, unit)
	}
	var used []string
	for _, name := range report.Used {
		used = append(used, string(extending[name].appendDigests(nil)))
	}
	slices.Sort(used) // The paths must not matter.
	digests := append(unit.appendDigests(nil), report.Revision+strings.Join(used, "")...)
	v := version{Plain: plain, path: root.path, digest: sha256.Sum256(digests), notes: notes}
	for _, why := range append(skipped, report.Skipped...) {
		if errors.Is(why, schema.ErrOwnExtension) { // The type lacks nothing, so an unrelated file must not fail a check.
			v.notes = append(v.notes, why.Error())
		} else {
			v.skipped = append(v.skipped, why)
		}
	}
	return v, nil
}

// link finds the imports of a file, and checks that it compiles with them. Paths from the top folder come first. If it
// does not compile with those, the folder may have several projects, so the nearest files are tried.
func (p *protoFiles) link(root *protoFile) (*protoUnit, error) {
	u, err := p.linkWith(root, p.findFromTop)
	if err == nil || p.isDescriptorSet {
		return u, err
	}
	return p.linkWith(root, p.findNearest)
}

func (p *protoFiles) linkWith(root *protoFile, find importFinder) (*protoUnit, error) {
	u, err := p.collect(root, find)
	if err != nil {
		return nil, err
	}
	_, err = schema.Reader(u.schema())
	switch {
	case len(u.missing) > 0:
		return nil, p.missingError(u.missing[0], err == nil)
	case err != nil:
		return nil, p.linkError(err, u)
	}
	return u, nil
}

// unknownType finds the name in an error for which the linker has no type. Only the suggestion depends on it.
var unknownType = regexp.MustCompile(`unknown type ([\w.]+)`)

// linkError gives an error of the compiler the path of its file in the folder.
func (p *protoFiles) linkError(err error, u *protoUnit) error {
	var located reporter.ErrorWithPos
	if !errors.As(err, &located) {
		return fmt.Errorf("%s: %w", u.root.path, err)
	}
	at, f := located.GetPosition(), u.root
	if imported := u.imports[at.Filename]; imported != nil {
		f = imported
	}
	hint := ""
	if match := unknownType.FindStringSubmatch(err.Error()); match != nil {
		hint = ": correct the name, or import its file" + suggest(match[1], slices.AppendSeq(slices.Clone(p.enums), maps.Keys(p.byMessage)))
	}
	return fmt.Errorf("%s:%d: %w%s", f.path, at.Line, located.Unwrap(), hint)
}
