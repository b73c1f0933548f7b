package schemafiles

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/kafkaio/schema"
)

// An extension is what a file says of one before it is linked.
type extension struct {
	name     string
	extendee string // It lacks its scope.
	number   int32
}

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
			extends := slices.ContainsFunc(f.extensions, func(x extension) bool { return extendable[x.extendee] })
			if !extends || of.files[f.digest] != nil || slices.ContainsFunc(tried, f.isCopyOf) {
				continue
			}
			tried = append(tried, f)
			u, err := p.link(f)
			if err != nil {
				if own := of.repeatedBy(f); own != "" { // It does not compile if it imports that extension.
					err = fmt.Errorf("%w. %s has the same number or name as one of them, and %w", err, own, schema.ErrOwnExtension)
				}
				skipped = append(skipped, fmt.Errorf("the extensions of %s are left out: %w", f.path, err))
				continue
			}
			units[f.path] = u
			note(u)
		}
	}
	for _, f := range p.unparsed {
		words := word.FindAllString(f.text, -1)
		if slices.Contains(words, "extend") && slices.ContainsFunc(words, func(name string) bool { return extendable[name] }) {
			skipped = append(skipped, fmt.Errorf("the extensions of %s are left out, because it cannot be parsed: %w", f.path, f.err))
		}
	}
	return units, skipped
}

var word = regexp.MustCompile(`\w+`)

// repeatedBy returns the first name among the unit's extensions whose number or name another file has too, or nothing.
func (u *protoUnit) repeatedBy(other *protoFile) (name string) {
	for _, f := range u.files {
		for _, own := range f.extensions {
			isSame := func(x extension) bool {
				return x.name == own.name || x.extendee == own.extendee && x.number == own.number
			}
			if slices.ContainsFunc(other.extensions, isSame) && (name == "" || own.name < name) {
				name = own.name
			}
		}
	}
	return name
}

// lastName returns a name without its scope. Only the linker can tell which scope a file means.
func lastName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }
