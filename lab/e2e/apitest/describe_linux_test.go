package apitest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/tidewire/tidewire/"

// load returns the exported objects of clients/go and the packages below it in the module in dir, by names
// such as "clients/go.Client".
func load(t *testing.T, dir string) map[string]types.Object {
	t.Helper()
	type pkg struct {
		ImportPath, Name, Dir, Export string
		GoFiles                       []string
	}
	list := func(args ...string) (all []pkg) {
		var stderr bytes.Buffer
		cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-json=ImportPath,Name,Dir,Export,GoFiles"}, args...)...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("go list: %v: %s", err, &stderr)
		}
		for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
			all = append(all, pkg{})
			if err := d.Decode(&all[len(all)-1]); err != nil {
				t.Fatal(err)
			}
		}
		return all
	}
	var public []string
	for _, p := range list("-find", "./clients/go/...") {
		// Go repeats a test that has passed only if files have changed that the test itself looked at.
		for _, file := range append(p.GoFiles, ".") {
			if _, err := os.Stat(filepath.Join(p.Dir, file)); err != nil {
				t.Fatal(err)
			}
		}
		if p.Name != "main" && len(p.GoFiles) > 0 && !slices.Contains(strings.Split(p.ImportPath, "/"), "internal") {
			public = append(public, p.ImportPath)
		}
	}
	compiled := map[string]string{}
	for _, p := range list(append([]string{"-export"}, public...)...) {
		compiled[p.ImportPath] = p.Export
	}
	imp := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) })
	objects := map[string]types.Object{}
	for _, path := range public {
		p, err := imp.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) {
				objects[strings.TrimPrefix(path, module)+"."+name] = p.Scope().Lookup(name)
			}
		}
	}
	return objects
}

// describer writes down facts on which programs may rely. A fact is a name, a space, and the rest.
// A compatible change adds facts, and removes none.
type describer struct {
	// names has the name by which programs know each type. So a type may move to another package or
	// get another name, if it leaves an alias.
	names map[*types.TypeName]string
	facts map[string]bool
}

// describe returns the sorted facts about the objects with some names, which must be sorted.
func describe(objects map[string]types.Object, names []string) []string {
	d := describer{names: map[*types.TypeName]string{}, facts: map[string]bool{}}
	for _, name := range names {
		if o, ok := objects[name].(*types.TypeName); ok {
			if t, ok := types.Unalias(o.Type()).(*types.Named); ok && ours(t) && d.names[t.Obj()] == "" {
				d.names[t.Obj()] = name
			}
		}
	}
	for _, name := range names {
		switch o := objects[name].(type) {
		case *types.Const:
			d.add("%s const %s = %s", name, d.text(o.Type()), o.Val().ExactString())
		case *types.Var:
			d.add("%s var %s", name, d.text(o.Type()))
		case *types.Func:
			d.add("%s %s", name, d.text(o.Type()))
		case *types.TypeName:
			if t, ok := types.Unalias(o.Type()).(*types.Named); ok && d.names[t.Obj()] == name {
				d.members(name, t)
			} else {
				d.add("%s type = %s", name, d.text(o.Type()))
			}
		}
	}
	return slices.Sorted(maps.Keys(d.facts))
}

func ours(t *types.Named) bool {
	return t.Obj().Pkg() != nil && strings.HasPrefix(t.Obj().Pkg().Path(), module)
}

func (d *describer) add(format string, args ...any) { d.facts[fmt.Sprintf(format, args...)] = true }

// members describes a type with its fields and methods.
func (d *describer) members(name string, t *types.Named) {
	params := d.params(t.TypeParams())
	if s, ok := t.Underlying().(*types.Struct); ok {
		d.add("%s type%s struct", name, params)
		d.fields(name, t, s, map[*types.Struct]bool{})
	} else {
		d.add("%s type%s %s", name, params, d.text(t.Underlying()))
	}
	if types.IsInterface(t) {
		return // one fact has all its methods, so a new method removes that fact
	}
	if types.Comparable(t) {
		d.add("%s comparable", name)
	}
	for receiver, t := range map[string]types.Type{"value": t, "pointer": types.NewPointer(t)} {
		for m := range types.NewMethodSet(t).Methods() {
			if m.Obj().Exported() {
				d.add("%s.%s %s %s", name, m.Obj().Name(), receiver, d.text(m.Type()))
			}
		}
	}
}

// fields describes the fields that t has from s, which is its own struct or an embedded one. All of
// them can be selected, but only its own can be in a literal.
func (d *describer) fields(name string, t *types.Named, s *types.Struct, seen map[*types.Struct]bool) {
	seen[s] = true
	for f := range s.Fields() {
		if found, path, _ := types.LookupFieldOrMethod(t, true, nil, f.Name()); f.Exported() && found == f {
			d.add("%s.%s field %s", name, f.Name(), d.text(f.Type()))
			if len(path) == 1 {
				d.add("%s.%s in literals", name, f.Name())
			}
		}
		inner := f.Type().Underlying()
		if p, ok := inner.(*types.Pointer); ok {
			inner = p.Elem().Underlying()
		}
		if s, ok := inner.(*types.Struct); ok && f.Embedded() && !seen[s] {
			d.fields(name, t, s, seen)
		}
	}
}

// text returns a type without aliases and without the names of parameters.
func (d *describer) text(t types.Type) string {
	var parts []string
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for arg := range t.TypeArgs().Types() {
			parts = append(parts, d.text(arg))
		}
		if len(parts) > 0 {
			return d.nameOf(t.Origin()) + "[" + strings.Join(parts, ", ") + "]"
		}
		return d.nameOf(t)
	case *types.TypeParam:
		return fmt.Sprint("T", t.Index())
	case *types.Basic:
		return types.Typ[t.Kind()].Name() // byte is uint8
	case *types.Pointer:
		return "*" + d.text(t.Elem())
	case *types.Slice:
		return "[]" + d.text(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), d.text(t.Elem()))
	case *types.Map:
		return "map[" + d.text(t.Key()) + "]" + d.text(t.Elem())
	case *types.Chan:
		return map[types.ChanDir]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + d.text(t.Elem())
	case *types.Tuple:
		for v := range t.Variables() {
			parts = append(parts, d.text(v.Type()))
		}
		return strings.Join(parts, ", ")
	case *types.Signature:
		s := "func" + d.params(t.TypeParams()) + "(" + d.text(t.Params())
		if t.Variadic() {
			s += "..."
		}
		if t.Results().Len() == 0 {
			return s + ")"
		}
		return s + ") (" + d.text(t.Results()) + ")"
	case *types.Struct:
		for f := range t.Fields() {
			parts = append(parts, f.Name()+" "+d.text(f.Type()))
		}
		return "struct{" + strings.Join(parts, "; ") + "}"
	case *types.Interface:
		if !t.IsMethodSet() {
			return t.String() // a constraint
		}
		for m := range t.Methods() {
			if m.Exported() {
				parts = append(parts, m.Name()+" "+d.text(m.Type()))
			} else {
				parts = append(parts, "unexported")
			}
		}
		slices.Sort(parts)
		return "interface{" + strings.Join(slices.Compact(parts), "; ") + "}"
	default:
		return t.String()
	}
}

func (d *describer) params(list *types.TypeParamList) (s string) {
	for p := range list.TypeParams() {
		s += "[" + d.text(p.Constraint()) + "]"
	}
	return s
}

// nameOf returns the name of a type. Programs can also get values of types that they cannot name.
// Such a type is "hidden", and its members are facts too. It may move, but must keep its name.
func (d *describer) nameOf(t *types.Named) string {
	o := t.Obj()
	switch {
	case o.Pkg() == nil:
		return o.Name()
	case !ours(t):
		return o.Pkg().Path() + "." + o.Name()
	case d.names[o] == "":
		d.names[o] = "hidden." + o.Name()
		d.members(d.names[o], t)
	}
	return d.names[o]
}
