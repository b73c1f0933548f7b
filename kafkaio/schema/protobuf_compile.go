package schema

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/bufbuild/protocompile/sourceinfo"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tidewire/tidewire/bridge"
)

// rootFile is the name of the schema's own file. The registry has no name for it.
const rootFile = "the-schema-itself.proto"

// maxLine is the maximum length of a line in a schema whose comments are read. For each element,
// the compiler counts the characters of its line. A schema that a program wrote on a single line
// has no comments anyway.
const maxLine = 4 << 10

// maxNesting is how deeply braces may be nested in a schema: the time and memory of compilers grow
// with the square of the depth.
const maxNesting = 256

var errNested = fmt.Errorf("it is nested more than %d levels deep", maxNesting)

// nesting returns how deeply the braces of a schema are nested.
func nesting(text string) (most int) {
	depth := 0
	for i := range len(text) {
		switch text[i] {
		case '{':
			depth++
			most = max(most, depth)
		case '}':
			depth--
		}
	}
	return most
}

// compileProtobuf compiles the parts that are needed to decode values. Custom options are not
// needed, and their imports may be missing.
func compileProtobuf(s bridge.Schema, comments bool) (linker.File, error) {
	c := protobufCompiler{make(map[string]string), make(map[string]linker.File), comments}
	for name, text := range typesEverybodyKnows {
		c.files[name] = `syntax = "proto3"; ` + text
	}
	known := make(map[string]string) // file names by text
	for _, r := range s.References {
		if first, again := known[r.Text]; again { // otherwise its types would be defined twice
			c.files[r.Name] = `syntax = "proto3"; import public ` + strconv.Quote(first) + `;`
			continue
		}
		known[r.Text], c.files[r.Name] = r.Name, r.Text
	}
	c.files[rootFile] = s.Text
	for text := range maps.Values(c.files) {
		if nesting(text) > maxNesting {
			return nil, errNested
		}
		for line := range strings.Lines(text) {
			c.comments = c.comments && len(line) <= maxLine
		}
	}
	return c.link(rootFile)
}

// protobufCompiler links files to their imports. The library's own compiler also refuses files that
// Java's registries and readers accept, such as those with two fields that have the same name in
// lowerCamelCase.
type protobufCompiler struct {
	files    map[string]string      // texts by name
	linked   map[string]linker.File // nil: it is being linked
	comments bool                   // keep the comments
}

func (c *protobufCompiler) link(name string) (linker.File, error) {
	if file, ok := c.linked[name]; file != nil {
		return file, nil
	} else if ok {
		return nil, fmt.Errorf("the file %s imports itself", name)
	}
	c.linked[name] = nil
	file, err := c.compile(name)
	c.linked[name] = file
	return file, err
}

func (c *protobufCompiler) compile(name string) (linker.File, error) {
	text, ok := c.files[name]
	if !ok {
		standard := protocompile.WithStandardImports(protocompile.CompositeResolver{})
		if found, err := standard.FindFileByPath(name); err == nil {
			return linker.NewFileRecursive(found.Desc)
		}
		// An empty file replaces it: linking fails only if a field needs one of its types.
		text = `syntax = "proto3";`
	}
	if binary, err := base64.StdEncoding.DecodeString(text); err == nil && len(binary) > 0 {
		return c.described(name, binary)
	}
	errs := reporter.NewHandler(nil)
	tree, err := parser.Parse(name, strings.NewReader(text), errs)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ResultFromAST(tree, false, errs)
	if err != nil {
		return nil, err
	}
	said := parsed.FileDescriptorProto()
	withoutOptions(said.ProtoReflect())
	imports, err := c.imports(said)
	if err != nil {
		return nil, err
	}
	file, err := linker.Link(parsed, imports, nil, errs)
	if err != nil {
		return nil, err
	}
	places, err := options.InterpretOptionsLenient(file)
	if err != nil {
		return nil, err
	}
	for _, m := range said.MessageType {
		distinctNames(m)
	}
	if c.comments {
		said.SourceCodeInfo = sourceinfo.GenerateSourceInfo(tree, places)
		file.PopulateSourceCodeInfo()
	}
	file.RemoveAST()
	return file, nil
}

func (c *protobufCompiler) imports(of *descriptorpb.FileDescriptorProto) (files linker.Files, err error) {
	for _, name := range of.Dependency {
		file, err := c.link(name)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

// described links a schema that is an encoded descriptor instead of text. Confluent's clients for
// Python and .NET register such schemas, and some registries return them unchanged.
func (c *protobufCompiler) described(name string, binary []byte) (linker.File, error) {
	said := new(descriptorpb.FileDescriptorProto)
	if err := (proto.UnmarshalOptions{RecursionLimit: maxNesting}).Unmarshal(binary, said); err != nil {
		return nil, err
	}
	said.Name = &name
	for _, m := range said.MessageType {
		distinctNames(m)
	}
	imports, err := c.imports(said)
	if err != nil {
		return nil, err
	}
	file, err := protodesc.NewFile(said, withPublicImports(imports).AsResolver())
	if err != nil {
		return nil, err
	}
	return linker.NewFile(file, imports)
}

// withPublicImports adds the files that these pass on with "import public", in which the resolver does not look by itself.
func withPublicImports(files linker.Files) linker.Files {
	files = slices.Clone(files)
	for i := 0; i < len(files); i++ {
		imports := files[i].Imports()
		for j := range imports.Len() {
			if imported := imports.Get(j); imported.IsPublic && files.FindFileByPath(imported.Path()) == nil {
				files = append(files, files[i].FindImportByPath(imported.Path()))
			}
		}
	}
	return files
}

// distinctNames lets fields keep their own names if they would have the same name in JSON, such as
// foo_bar and fooBar.
func distinctNames(m *descriptorpb.DescriptorProto) {
	times := make(map[string]int, len(m.Field))
	for _, f := range m.Field {
		times[f.GetJsonName()]++
	}
	for _, f := range m.Field {
		if f.JsonName != nil && times[f.GetJsonName()] > 1 { // The descriptors in generated code omit default names.
			f.JsonName = f.Name
		}
	}
	for _, inner := range m.NestedType {
		distinctNames(inner)
	}
}

// withoutOptions removes custom options.
func withoutOptions(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Name() == "uninterpreted_option":
			kept := 0
			for i := range v.List().Len() {
				option := v.List().Get(i).Message().Interface().(*descriptorpb.UninterpretedOption)
				own := false
				for _, part := range option.Name {
					own = own || part.GetIsExtension()
				}
				if !own {
					v.List().Set(kept, v.List().Get(i))
					kept++
				}
			}
			v.List().Truncate(kept)
		case f.IsList() && f.Message() != nil:
			for i := range v.List().Len() {
				withoutOptions(v.List().Get(i).Message())
			}
		case f.Message() != nil:
			withoutOptions(v.Message())
		}
		return true
	})
}
