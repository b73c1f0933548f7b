package schemafiles

import (
	"fmt"
	"slices"
	"strings"
)

// Skipped says why Protobuf extensions of the type are left out.
func (t *Type) Skipped() []error { return t.versions[0].skipped }

// extendingUnits returns the files that may extend the messages of a unit without being imported by it, by their paths.
// The compiler decides which of them do. A file that cannot be used is only reported, because the type works without
// it.
func (p *protoFiles) extendingUnits(of *protoUnit) (units map[string]*protoUnit, skipped []error) {
	units = make(map[string]*protoUnit)
	extendable := make(map[string]bool)
	note := func(u *protoUnit) {
		for _, f := range u.files {
			for _, name := range f.extendable {
				extendable[name] = true
			}
		}
	}
	note(of)
	var tried []*protoFile
	// The type of an extension may be extended in turn.
	for before := 0; before < len(extendable); {
		before = len(extendable)
		for _, f := range p.extending {
			extends := slices.ContainsFunc(f.extendees, func(name string) bool { return extendable[name] })
			if !extends || of.files[f.digest] != nil || slices.ContainsFunc(tried, f.isCopyOf) {
				continue
			}
			tried = append(tried, f)
			u, err := p.link(f)
			if err != nil {
				skipped = append(skipped, fmt.Errorf("the extensions of %s are left out: %w", f.path, err))
				continue
			}
			units[f.path] = u
			note(u)
		}
	}
	return units, skipped
}

// lastName returns a name without its scope. Only the linker can tell which scope a file means.
func lastName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }
