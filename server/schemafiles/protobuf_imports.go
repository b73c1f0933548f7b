package schemafiles

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile"

	"github.com/tidewire/tidewire/bridge/port"
)

// A protoUnit is a file with all that it needs.
type protoUnit struct {
	root *protoFile
	// imports has the files under the names by which they are imported. Copies of a file are the same *protoFile.
	imports map[string]*protoFile
	// renamed has the new names of a file's imports, where another file means something else by the same name.
	renamed map[*protoFile]map[string]string
	files   map[[sha256.Size]byte]*protoFile
	missing []missingImport
	// resolved has the imports that were found in the folder.
	resolved []resolvedImport
}

type missingImport struct {
	from *protoFile
	name string
}

type resolvedImport struct {
	from, found *protoFile
	name        string
}

// An importFinder returns the different files that an import may mean.
type importFinder func(from *protoFile, name string) []*protoFile

func (p *protoFiles) collect(root *protoFile, find importFinder) (*protoUnit, error) {
	u := &protoUnit{
		root: root, imports: make(map[string]*protoFile), renamed: make(map[*protoFile]map[string]string),
		files: map[[sha256.Size]byte]*protoFile{root.digest: root},
	}
	return u, p.collectImports(u, root, find)
}

var standardImports = protocompile.WithStandardImports(protocompile.CompositeResolver{})

func isBuiltIn(name string) bool {
	return strings.HasPrefix(name, "google/type/") || strings.HasPrefix(name, "confluent/")
}

func (p *protoFiles) collectImports(u *protoUnit, from *protoFile, find importFinder) error {
	for _, name := range from.imports {
		if _, err := standardImports.FindFileByPath(name); err == nil {
			continue
		}
		matches := find(from, name)
		switch {
		case len(matches) != 1 && isBuiltIn(name):
			continue
		case len(matches) == 0 && p.isDescriptorSet:
			return fmt.Errorf("%s imports %s, which the descriptor set lacks: give protoc the flag --include_imports", from.path, name)
		case len(matches) == 0:
			u.missing = append(u.missing, missingImport{from, name})
			continue
		case len(matches) > 1:
			var paths []string
			for _, f := range matches {
				paths = append(paths, f.path)
			}
			return fmt.Errorf("%s: the import %q matches several files that differ: %s", from.lineOfImport(name), name, someOf(paths))
		case matches[0].err != nil:
			return matches[0].err
		}
		found, isKnown := u.files[matches[0].digest]
		if !isKnown {
			found = matches[0]
			u.files[found.digest] = found
		}
		u.add(from, name, found)
		if !isKnown {
			if err := p.collectImports(u, found, find); err != nil {
				return err
			}
		}
	}
	return nil
}

func (u *protoUnit) add(from *protoFile, name string, found *protoFile) {
	u.resolved = append(u.resolved, resolvedImport{from, found, name})
	if other := u.imports[name]; other != nil && other != found {
		if u.renamed[from] == nil {
			u.renamed[from] = make(map[string]string)
		}
		// The digest keeps the name, and with it the type's digest, independent of the folder's layout.
		u.renamed[from][name] = fmt.Sprintf("%x/%s", found.digest[:8], name)
		name = u.renamed[from][name]
	}
	u.imports[name] = found
}

func (u *protoUnit) schema() port.Schema {
	s := port.Schema{Type: "PROTOBUF", Text: u.textOf(u.root)}
	for _, name := range slices.Sorted(maps.Keys(u.imports)) {
		s.References = append(s.References, port.SchemaReference{Name: name, Text: u.textOf(u.imports[name])})
	}
	return s
}

func (u *protoUnit) textOf(f *protoFile) string {
	text := f.text
	for i, span := range slices.Backward(f.importSpans) {
		if name, ok := u.renamed[f][f.imports[i]]; ok {
			text = text[:span.start] + strconv.Quote(name) + text[span.end:]
		}
	}
	return text
}

// appendDigests appends the digests of the unit's files.
func (u *protoUnit) appendDigests(dst []byte) []byte {
	dst = append(dst, u.root.digest[:]...)
	for _, name := range slices.Sorted(maps.Keys(u.imports)) {
		dst = append(dst, u.imports[name].digest[:]...)
	}
	return dst
}

// findFromTop finds an import by its path in the folder, as protoc does, or else by the only longer or shorter path.
// Failing that, it is findNearest.
func (p *protoFiles) findFromTop(from *protoFile, name string) (matches []*protoFile) {
	if f := p.byPath[name]; f != nil {
		return []*protoFile{f}
	}
	if p.isDescriptorSet || isBuiltIn(name) {
		return nil
	}
	for _, f := range p.byBase[path.Base(name)] {
		if f != from && (strings.HasSuffix(f.path, "/"+name) || strings.HasSuffix(name, "/"+f.path)) {
			matches = append(matches, f)
		}
	}
	if len(matches) != 1 {
		return p.findNearest(from, name)
	}
	return matches
}

// findNearest looks beside the importing file, and then in the folders above it. Failing that, it takes the files whose
// paths end most like the import, and of these the nearest. The folder may be above or below the roots that protoc is
// given, and a ConfigMap has no subfolders.
func (p *protoFiles) findNearest(from *protoFile, name string) (best []*protoFile) {
	for dir := from.path; dir != "."; {
		dir = path.Dir(dir)
		if f := p.byPath[path.Join(dir, name)]; f != nil && !f.isCopyOf(from) {
			return []*protoFile{f}
		}
	}
	var bestEnd, bestStart int
	for _, f := range p.byBase[path.Base(name)] {
		if f.isCopyOf(from) || !f.mayBeImportedAs(name) {
			continue
		}
		end, start := commonEnd(f.path, name), commonStart(f.path, from.path)
		switch order := cmp.Or(cmp.Compare(end, bestEnd), cmp.Compare(start, bestStart)); {
		case order > 0:
			best, bestEnd, bestStart = []*protoFile{f}, end, start
		case order == 0 && !slices.ContainsFunc(best, f.isCopyOf):
			best = append(best, f)
		}
	}
	return best
}

func (f *protoFile) isCopyOf(other *protoFile) bool {
	return f.text == other.text || f.err == nil && f.digest == other.digest
}

// mayBeImportedAs reports whether more than its base name says that an import means the file. So v1/money.proto does
// not find v2/money.proto.
func (f *protoFile) mayBeImportedAs(name string) bool {
	if strings.HasSuffix("/"+f.path, "/"+name) {
		return true
	}
	hasFolderOfPackage := strings.HasSuffix("/"+path.Dir(name), "/"+strings.ReplaceAll(f.pkg, ".", "/"))
	return hasFolderOfPackage || !isBuiltIn(name) && strings.HasSuffix(name, "/"+f.path)
}

// commonStart returns how many segments two paths share at their start.
func commonStart(a, b string) int {
	return commonSegments(strings.Split(a, "/"), strings.Split(b, "/"))
}

// commonEnd returns how many segments two paths share at their end.
func commonEnd(a, b string) int {
	x, y := strings.Split(a, "/"), strings.Split(b, "/")
	slices.Reverse(x)
	slices.Reverse(y)
	return commonSegments(x, y)
}

func commonSegments(x, y []string) (n int) {
	for n < min(len(x), len(y)) && x[n] == y[n] {
		n++
	}
	return n
}

func (f *protoFile) lineOfImport(name string) string {
	return f.lineAt(f.importSpans[slices.Index(f.imports, name)].start)
}

// optionModules has the modules of Buf's registry for common files of options, by a part of their path.
var optionModules = []struct{ part, module string }{
	{"buf/validate/", "buf.build/bufbuild/protovalidate"},
	{"validate/validate.proto", "buf.build/envoyproxy/protoc-gen-validate"},
	{"gogo.proto", "buf.build/gogo/protobuf"},
	{"google/api/", "buf.build/googleapis/googleapis"},
	{"protoc-gen-openapiv2/", "buf.build/grpc-ecosystem/grpc-gateway"},
}

// missingError reports an import that no file matches. definesNoField means that the type links without it.
func (p *protoFiles) missingError(m missingImport, definesNoField bool) error {
	const orSet = "or use a descriptor set from `buf build -o FILE.binpb` or `protoc --include_imports -o FILE`"
	advice := ""
	if definesNoField {
		advice = ". No field needs it, but files that only define options must be there too: copy it from its project to any subfolder, " + orSet
	}
	for _, known := range optionModules {
		if strings.Contains(m.name, known.part) {
			advice = fmt.Sprintf(". Files that only define options must be there too: get it with `buf export %s -o SUBFOLDER`, %s", known.module, orSet)
			break
		}
	}
	similar := suggest(m.name, slices.Collect(maps.Keys(p.byPath)))
	return fmt.Errorf("%s: TIDEWIRE_SCHEMA_FILES lacks the import %q%s%s", m.from.lineOfImport(m.name), m.name, similar, advice)
}
