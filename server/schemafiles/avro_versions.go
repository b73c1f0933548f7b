package schemafiles

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// Only the writer's schema can read an Avro record, so a folder may define a name several times. A version of a type is
// one of its definitions, together with one definition of each name that it uses.

// maxVersions limits the work for a record without a fingerprint, which is tried with each version.
const maxVersions = 64

// compile returns the versions of the type with a full name, or of the type in the file with that path. The first one is
// for publishes.
func (a *avroFiles) compile(name string, namedUnions bool) ([]version, error) {
	if err := a.mistakeIn(name); err != nil {
		return nil, err
	}
	roots := a.definitions[name]
	if root := a.roots[name]; root != nil {
		roots = append([]*avroNode{root}, a.definitions[root.name]...)
	}
	if len(roots) == 0 && isSchemaFile(name) {
		return nil, undefinedError("Avro file", name, slices.Collect(maps.Keys(a.roots)))
	}
	if len(roots) == 0 {
		return nil, a.withSkipped(undefinedError("Avro type", name, slices.Collect(maps.Keys(a.definitions))))
	}
	var versions []version
	var used []map[string]*avroNode
	for _, root := range roots {
		pending := []avroChoices{{}}
		for i := 0; i < len(pending); i++ {
			l := avroLinker{files: a, choices: pending[i], defined: make(map[string]*avroNode)}
			linked, err := l.link(root, 0)
			if err != nil {
				return nil, err
			}
			v, err := newAvroVersion(linked, namedUnions)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", root.file.path, err)
			}
			if !slices.ContainsFunc(versions, func(other version) bool { return other.digest == v.digest }) {
				versions, used = append(versions, v), append(used, l.defined)
			}
			pending = append(pending, l.alternatives...)
			if max(len(versions), len(pending)) > maxVersions {
				return nil, fmt.Errorf("%s has more than %d versions, with those of the types that it uses: remove some, or give each a subfolder with its types", name, maxVersions)
			}
		}
	}
	versions[0].notes = a.choicesAmong(used)
	for _, f := range a.unparsed {
		versions[0].notes = append(versions[0].notes, fmt.Sprint("a file is skipped, because no topic seems to need it: ", f.err))
	}
	return versions, nil
}

// withSkipped completes the error about a missing type, whose name may be the mistake of an unparsed file.
func (a *avroFiles) withSkipped(err error) error {
	if len(a.unparsed) == 0 {
		return err
	}
	return fmt.Errorf("%w. A file was skipped: %w", err, a.unparsed[0].err)
}

func newAvroVersion(linked *avroNode, namedUnions bool) (version, error) {
	// The trees came from JSON, so they can be encoded.
	text, _ := json.Marshal(linked.tree(true))
	withoutDocs, _ := json.Marshal(linked.tree(false))
	plain, err := schema.NewPlain(port.Schema{Type: "AVRO", Text: string(text)}, namedUnions)
	if err == nil && linked.kind == "bytes" && !isDecimal(plain) {
		// Release 0.9.0 takes the length of such a record for content, so nodes must not share or keep what it has read.
		withoutDocs = append(withoutDocs, " with a length"...)
	}
	return version{Plain: plain, path: linked.file.path, digest: sha256.Sum256(withoutDocs), header: singleObjectHeader(linked)}, err
}

// isDecimal reports whether a schema of the type bytes has a logical type that applies. Only without one is no content
// read as empty text.
func isDecimal(ofBytes *schema.Plain) bool {
	json, _ := ofBytes.AppendJSON(nil, []byte{0})
	return string(json) != `""`
}

// comparePreference sorts first the definition with which publishes are encoded: that in the file which is named after
// the type, then one that is not nested in another type, then the one nearest to the top folder, then the last by name.
func (a *avroFiles) comparePreference(x, y *avroNode) int {
	rank := func(n *avroNode) int {
		switch {
		case shortName(n.file.path) == shortName(n.name):
			return 0
		case a.roots[n.file.path] == n:
			return 1
		}
		return 2
	}
	return cmp.Or(
		cmp.Compare(rank(x), rank(y)),
		cmp.Compare(strings.Count(x.file.path, "/"), strings.Count(y.file.path, "/")),
		cmp.Compare(padNumbers(y.file.path), padNumbers(x.file.path)),
	)
}

var numbers = regexp.MustCompile(`[0-9]+`)

// padNumbers makes v10 sort after v9.
func padNumbers(name string) string {
	return numbers.ReplaceAllStringFunc(name, func(digits string) string { return fmt.Sprintf("%020s", digits) })
}

// avroChoices says which definition a version has for each full name that has several.
type avroChoices map[string]*avroNode

// An avroLinker makes a schema that needs no other file: it has each definition where the name first occurs.
type avroLinker struct {
	files   *avroFiles
	choices avroChoices
	defined map[string]*avroNode
	// alternatives lead to the other versions. Each differs from choices in one name, and leaves later ones open.
	alternatives []avroChoices
}

func (l *avroLinker) link(n *avroNode, depth int) (*avroNode, error) {
	if depth > maxDepth {
		return nil, fmt.Errorf("%s: its types are nested more than %d levels deep", n.file.path, maxDepth)
	}
	if err := l.files.mistakeIn(n.name); err != nil {
		return nil, err
	}
	if n.kind == "reference" && l.defined[n.name] == nil {
		candidates := l.files.candidates(n)
		if len(candidates) == 0 {
			known := slices.AppendSeq(slices.Clone(avroPrimitives), maps.Keys(l.files.definitions))
			return nil, l.files.withSkipped(fmt.Errorf("%s: no file defines the type %s%s", n.file.lineOf("type", n.spelling), n.name, suggest(n.name, known)))
		}
		n = l.choose(candidates)
	}
	if l.defined[n.name] != nil {
		return &avroNode{file: n.file, kind: "reference", name: n.name}, nil
	}
	if n.name != "" {
		l.defined[n.name] = n
	}
	linked := *n
	linked.children = make([]*avroNode, len(n.children))
	for i, child := range n.children {
		var err error
		if linked.children[i], err = l.link(child, depth+1); err != nil {
			return nil, err
		}
	}
	return &linked, nil
}

func (l *avroLinker) choose(candidates []*avroNode) *avroNode {
	name := candidates[0].name
	if l.choices[name] != nil {
		return l.choices[name]
	}
	for _, other := range candidates[1:] {
		if len(l.alternatives) < maxVersions { // With that many, compile fails.
			alternative := maps.Clone(l.choices)
			alternative[name] = other
			l.alternatives = append(l.alternatives, alternative)
		}
	}
	l.choices[name] = candidates[0]
	return candidates[0]
}

// candidates returns the distinct definitions that a reference may mean: those in its file, or else those in its folder,
// or else all.
func (a *avroFiles) candidates(reference *avroNode) (nearest []*avroNode) {
	all := a.definitions[reference.name]
	if len(all) == 0 { // Java also finds a type without a namespace.
		all = a.definitions[reference.spelling]
	}
	for _, isNear := range []func(*file) bool{
		func(f *file) bool { return f == reference.file },
		func(f *file) bool { return path.Dir(f.path) == path.Dir(reference.file.path) },
		func(*file) bool { return true },
	} {
		for _, n := range all {
			isCopy := func(other *avroNode) bool { return reflect.DeepEqual(n.attributes, other.attributes) }
			if isNear(n.file) && !slices.ContainsFunc(nearest, isCopy) {
				nearest = append(nearest, n)
			}
		}
		if len(nearest) > 0 {
			break
		}
	}
	return nearest
}
