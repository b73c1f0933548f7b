package apitest

import (
	"flag"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var release = flag.String("release", "", "first add the facts of the release in this `directory` to "+releasedFile)

const releasedFile = "testdata/released.txt"

// broken returns the facts of a release that are no longer true, each with what is true instead.
func broken(released []string, objects map[string]types.Object) (out []string) {
	var names []string
	for _, fact := range released {
		name, _, _ := strings.Cut(fact, " ")
		names = append(names, name)
	}
	now := describe(objects, slices.Compact(slices.Sorted(slices.Values(names))))
	aliases := releasedAliases(released, names)
	for _, fact := range released {
		want := resolveAliases(fact, aliases)
		if _, found := slices.BinarySearch(now, want); found {
			continue
		}
		name, _, _ := strings.Cut(want, " ")
		instead := slices.DeleteFunc(slices.Clone(now), func(f string) bool { return !strings.HasPrefix(f, name+" ") })
		if len(instead) == 0 {
			instead = []string{"gone"}
		}
		out = append(out, fact+"\n\tnow: "+strings.Join(instead, "\n\tnow: "))
	}
	return out
}

// releasedAliases returns, for each released name that is an alias of another, that other name.
func releasedAliases(released, names []string) map[string]string {
	aliases := map[string]string{}
	for _, fact := range released {
		if alias, target, ok := strings.Cut(fact, " type = "); ok && slices.Contains(names, target) {
			aliases[alias] = target
		}
	}
	return aliases
}

var qualifiedName = regexp.MustCompile(`[\w/]+\.\w+`)

// resolveAliases returns a fact as describe would write it today. describe calls a type by the first of its names in
// the alphabet, so the facts of an older release have another name if a later one has added such an alias.
func resolveAliases(fact string, aliases map[string]string) string {
	resolve := func(name string) string {
		for aliases[name] != "" {
			name = aliases[name]
		}
		return name
	}
	if alias, target, ok := strings.Cut(fact, " type = "); ok {
		return alias + " type = " + qualifiedName.ReplaceAllStringFunc(target, resolve)
	}
	return qualifiedName.ReplaceAllStringFunc(fact, resolve)
}

func factsOf(t *testing.T, dir string) []string {
	objects := load(t, dir)
	return describe(objects, slices.Sorted(maps.Keys(objects)))
}

func TestReleasedNames(t *testing.T) {
	if *release != "" {
		facts := append(releasedFacts(t), factsOf(t, *release)...)
		slices.Sort(facts)
		if err := os.WriteFile(releasedFile, []byte(strings.Join(slices.Compact(facts), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, b := range broken(releasedFacts(t), load(t, "../../..")) {
		t.Errorf("programs may rely on this line of %s:\n\twas: %s", releasedFile, b)
	}
}

// releasedFacts returns the facts of all releases.
func releasedFacts(t *testing.T) []string {
	t.Helper()
	list, err := os.ReadFile(releasedFile)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(list)), "\n")
}

// writeModule returns the directory of a module with the package a in clients/go, and the internal package moved.
func writeModule(t *testing.T, a, moved string) string {
	dir := t.TempDir()
	for file, text := range map[string]string{
		"go.mod":                           "module " + strings.TrimSuffix(module, "/") + "\ngo 1.24\n",
		"clients/go/a.go":                  "package a\n" + a,
		"clients/go/internal/moved/new.go": "package moved\n" + moved,
	} {
		file = filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// Each name in package a shows one kind of change. Those that start with Bad break a program.
func TestWhatCountsAsBroken(t *testing.T) {
	before := writeModule(t, `
		type Moved struct{ Next *Moved }
		func (*Moved) Method(Moved) {}
		func UsesMoved(m map[string][]Moved, b byte) {}
		type Generic[T any] struct{ F T }
		type Grows struct{ A int }
		func BadGone() {}
		func BadSignature(int) {}
		func BadVariadic(...int) {}
		func BadArgument(Generic[int]) {}
		const BadValue = 1
		var BadVar func()
		type BadField struct{ F int }
		type BadLiteral struct{ A int }
		type BadPromoted struct{ inner }
		type inner struct{ A int }
		type BadMethod int
		func (BadMethod) M() {}
		type BadReceiver int
		func (BadReceiver) M() {}
		type BadInterface interface{ M() }
		type BadSealed interface{ M() }
		type BadComparable struct{}
		type BadAlias = int
		func GivesHidden() (h badHidden) { return }
		type badHidden struct{ F int }`, "")
	after := writeModule(t, `import "`+module+`clients/go/internal/moved"
		type Moved = moved.Renamed
		type Added = moved.Renamed
		func UsesMoved(other map[string][]moved.Renamed, b uint8) {}
		type Generic[U any] struct{ F U }
		type Grows struct{ A, B int }
		func (Grows) New() {}
		func BadSignature(int64) {}
		func BadVariadic([]int) {}
		func BadArgument(Generic[string]) {}
		const BadValue = 2
		func BadVar() {}
		type BadField struct{ F string }
		type BadLiteral struct{ inner }
		type BadPromoted struct{}
		type inner struct{ A int }
		type BadMethod int
		type BadReceiver int
		func (*BadReceiver) M() {}
		type BadInterface interface{ M(); N() }
		type BadSealed interface{ M(); n() }
		type BadComparable struct{ f func() }
		type BadAlias int
		func GivesHidden() (h badHidden) { return }
		type badHidden struct{}`, `
		type Renamed struct{ Next *Renamed }
		func (*Renamed) Method(Renamed) {}`)
	object := func(fact string) string {
		return strings.FieldsFunc(fact, func(c rune) bool { return c == '.' || c == ' ' })[1]
	}
	released, want, got := factsOf(t, before), map[string]bool{}, map[string]bool{}
	for _, fact := range released {
		if name := object(fact); strings.EqualFold(name[:3], "bad") {
			want[name] = true
		}
	}
	for _, fact := range broken(released, load(t, after)) {
		got[object(fact)] = true
	}
	if !maps.Equal(got, want) || len(want) != 16 {
		t.Errorf("broken: %v\nwant all 16 of %v", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

// Each release adds a name for one type, which comes earlier in the alphabet.
func TestRenamedTypeInTheFactsOfSeveralReleases(t *testing.T) {
	const others = "\nfunc Use(C) {}\ntype Other struct{ F int }"
	var released []string
	for _, source := range []string{
		"type C struct{ F int }",
		"type B struct{ F int }; type C = B",
		"type A struct{ F int }; type B = A; type C = A",
	} {
		released = append(released, factsOf(t, writeModule(t, source+others, ""))...)
	}
	for source, wantBroken := range map[string]bool{
		"type A struct{ F int }; type B = A; type C = A":    false,
		"type A struct{ F string }; type B = A; type C = A": true,
		"type A struct{ F int }; type B A; type C = A":      true,
		"type A = Other; type B = A; type C = A":            true,
	} {
		if got := broken(released, load(t, writeModule(t, source+others, ""))); (len(got) > 0) != wantBroken {
			t.Errorf("%s: broken: %q", source, got)
		}
	}
}
