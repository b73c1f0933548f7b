package schemafiles

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// choicesIn names each file of a unit in whose place a different one could be meant, and says which is used.
func (p *protoFiles) choicesIn(u *protoUnit) (notes []string) {
	if p.isDescriptorSet {
		return p.repeatedPathsIn(u)
	}
	for _, i := range u.resolved {
		var others []string
		for _, f := range p.byBase[path.Base(i.name)] {
			switch {
			case f.isCopyOf(i.found) || f.isCopyOf(i.from) || !f.mayBeImportedAs(i.name):
			case f.err != nil:
				others = append(others, f.path+" (which cannot be parsed)")
			// The types of an unrelated package cannot be meant, so each team may have a common.proto of its own.
			case f.path == i.name || isInScope(f.pkg, i.found.pkg) || isInScope(i.found.pkg, f.pkg):
				others = append(others, f.path)
			}
		}
		if others != nil {
			notes = append(notes, fmt.Sprintf("%s: the import %q could mean files that differ: nodes use %s, and not %s",
				i.from.lineOfImport(i.name), i.name, i.found.path, someOf(others)))
		}
	}
	return notes
}

// repeatedPathsIn is choicesIn for a descriptor set, which has a path twice if it was concatenated from several.
func (p *protoFiles) repeatedPathsIn(u *protoUnit) (notes []string) {
	for _, used := range u.files {
		same := slices.DeleteFunc(slices.Clone(p.byBase[path.Base(used.path)]), func(f *protoFile) bool { return f.path != used.path })
		if slices.ContainsFunc(same, func(f *protoFile) bool { return !f.isCopyOf(used) }) {
			notes = append(notes, fmt.Sprintf("the descriptor set has %d files named %s, which differ: nodes use number %d of them",
				len(same), used.path, 1+slices.Index(same, used)))
		}
	}
	return notes
}

// isInScope reports whether a package is another one or lies within it.
func isInScope(pkg, scope string) bool { return scope == "" || strings.HasPrefix(pkg+".", scope+".") }
