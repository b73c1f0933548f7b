package schemafiles

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// maxDepth is how deeply the types of a schema may be nested. The converters have the same limit.
const maxDepth = 256

type object = map[string]any

var avroPrimitives = []string{"null", "boolean", "int", "long", "float", "double", "bytes", "string"}

// An avroNode is a type as one file has it. Its references are not resolved yet.
type avroNode struct {
	file *file
	// kind is a primitive type, record, enum, fixed, array, map, union or reference.
	kind string
	// name is the full name that the node defines or refers to, and spelling is how the file writes a reference.
	name, spelling string
	attributes     object
	// children are the types of the fields, the branches, or the type of the elements.
	children []*avroNode
	fields   []object
}

// elementAttribute names the attribute that has the type of the elements.
var elementAttribute = map[string]string{"array": "items", "map": "values"}

// avroFiles is an index of Avro files.
type avroFiles struct {
	roots       map[string]*avroNode   // The key is the path.
	definitions map[string][]*avroNode // The key is the full name.
	unparsed    []unparsedFile
}

// An unparsedFile is an Avro file with a mistake. It stops the start only if a topic may need it.
type unparsedFile struct {
	path  string
	names map[string]bool
	err   error
}

func parseAvroFiles(files []file) *avroFiles {
	a := &avroFiles{roots: make(map[string]*avroNode), definitions: make(map[string][]*avroNode)}
	for _, f := range files {
		if suffixOf(f.path) != avroSuffix {
			continue
		}
		if err := a.add(f); err != nil {
			a.unparsed = append(a.unparsed, unparsedFile{f.path, f.avroNames(), err})
		}
	}
	for _, nodes := range a.definitions {
		slices.SortStableFunc(nodes, a.comparePreference)
	}
	return a
}

// add adds all definitions of a file, or none.
func (a *avroFiles) add(f file) error {
	tree, err := parseJSON(f)
	if err != nil {
		return err
	}
	own := avroFiles{definitions: make(map[string][]*avroNode)}
	root, err := own.parse(&f, tree, "")
	if err != nil {
		return err
	}
	a.roots[f.path] = root
	for name, nodes := range own.definitions {
		a.definitions[name] = append(a.definitions[name], nodes...)
	}
	return nil
}

// mistakeIn returns the error of an unparsed file that has a path, or may define a type. Another version must not stand
// in for one with a mistake, because it could misread that one's records.
func (a *avroFiles) mistakeIn(name string) error {
	for _, f := range a.unparsed {
		if f.path == name || f.names[lastName(name)] {
			return f.err
		}
	}
	return nil
}

var nameAttribute = regexp.MustCompile(`"name"\W*"([\w.]+)"`)

// avroNames returns all names that a file's text gives to something, without their namespaces.
func (f file) avroNames() map[string]bool {
	names := make(map[string]bool)
	for _, match := range nameAttribute.FindAllStringSubmatch(f.text, -1) {
		names[lastName(match[1])] = true
	}
	return names
}

func parseJSON(f file) (tree any, err error) {
	text := jsontext.BlankComments(f.text)
	// Unlike a Decoder, Unmarshal refuses what follows the value, and has an offset for a file that ends too early.
	var syntax *json.SyntaxError
	if errors.As(json.Unmarshal(text, new(json.RawMessage)), &syntax) {
		return nil, fmt.Errorf("%s: it is not JSON: %w", f.lineAt(int(syntax.Offset)-1), syntax)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	err = d.Decode(&tree)
	return tree, err
}

func (a *avroFiles) parse(f *file, tree any, namespace string) (*avroNode, error) {
	switch tree := tree.(type) {
	case string:
		if slices.Contains(avroPrimitives, tree) {
			return &avroNode{file: f, kind: tree}, nil
		}
		return &avroNode{file: f, kind: "reference", name: fullName(namespace, tree), spelling: tree}, nil
	case []any:
		return a.withChildren(&avroNode{file: f, kind: "union"}, tree, namespace)
	case object:
		kind, _ := tree["type"].(string)
		n := &avroNode{file: f, kind: kind, attributes: tree}
		switch {
		case slices.Contains(avroPrimitives, kind):
			return n, nil
		case elementAttribute[kind] != "":
			return a.withChildren(n, []any{tree[elementAttribute[kind]]}, namespace)
		case kind == "record", kind == "error", kind == "enum", kind == "fixed":
			return a.define(n, namespace)
		}
		return a.parse(f, tree["type"], namespace)
	}
	return nil, fmt.Errorf(`%s: a "type", "items" or "values" is missing, or is no name in quotes, object or array`, f.path)
}

func (a *avroFiles) withChildren(n *avroNode, trees []any, namespace string) (*avroNode, error) {
	for _, tree := range trees {
		child, err := a.parse(n.file, tree, namespace)
		if err != nil {
			return nil, err
		}
		n.children = append(n.children, child)
	}
	return n, nil
}

// define completes a named type, and adds it to the index.
func (a *avroFiles) define(n *avroNode, namespace string) (*avroNode, error) {
	name, _ := n.attributes["name"].(string)
	if name == "" {
		return nil, fmt.Errorf("%s: a type %s has no name", n.file.lineOf("type", n.kind), n.kind)
	}
	lacks := func(what string) error { return fmt.Errorf("%s: %s lacks %s", n.file.lineOf("name", name), name, what) }
	if own, ok := n.attributes["namespace"].(string); ok {
		namespace = own
	}
	n.name = fullName(namespace, name)
	a.definitions[n.name] = append(a.definitions[n.name], n)
	switch n.kind {
	case "enum":
		if _, ok := n.attributes["symbols"].([]any); !ok {
			return nil, lacks("its symbols")
		}
		return n, nil
	case "fixed":
		if _, err := strconv.ParseUint(fmt.Sprint(n.attributes["size"]), 10, 31); err != nil {
			return nil, lacks("its size")
		}
		return n, nil
	}
	n.kind = "record"
	fields, ok := n.attributes["fields"].([]any)
	if !ok {
		return nil, lacks("its fields")
	}
	var types []any
	for i, tree := range fields {
		field, _ := tree.(object)
		if _, isNamed := field["name"].(string); !isNamed || field["type"] == nil {
			return nil, lacks(fmt.Sprintf("the name or the type of field %d", i+1))
		}
		n.fields, types = append(n.fields, field), append(types, field["type"])
	}
	return a.withChildren(n, types, n.name[:max(0, strings.LastIndexByte(n.name, '.'))])
}

func fullName(namespace, name string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return name
	}
	return namespace + "." + name
}

// lineOf returns the place of a string, preferably where it is the value of an attribute. It searches the text, because
// the JSON decoder keeps no positions.
func (f file) lineOf(attribute, value string) string {
	text, quoted := jsontext.BlankComments(f.text), strconv.Quote(value)
	if at := regexp.MustCompile(`"` + attribute + `"\s*:\s*` + regexp.QuoteMeta(quoted)).FindIndex(text); at != nil {
		return f.lineAt(at[1])
	}
	return f.lineAt(bytes.Index(text, []byte(quoted)))
}
