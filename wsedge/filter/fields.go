package filter

import (
	"errors"
	"fmt"
	"hash/maphash"
	"math/bits"
	"strings"

	"github.com/tidewire/tidewire/internal/fields"
)

// A field is a part of records that a condition names.
type field struct {
	key  string // as in Node.Key
	hash uint64 // of the whole path
	path []step // the names that lead to it in a frame's payload
}

type step struct {
	name string
	hash uint64 // of the path up to this name
	end  int    // length of the part of the key up to this name, such as value.who in value.who.city
}

// The names of the steps that lead to each element of an array, and into the JSON of the record's
// key. They are not UTF-8, so no filter and no frame has them.
const (
	eachName  = "\xff"
	inKeyName = "\xfe"
)

// otherKey returns the key for newField of a name such as key.id or value.tags[*], or "" if it is not
// such a name. In released filters these name fields of the value that are called so. So that meaning
// comes first, and this one counts for records without such a field.
func otherKey(key string) string {
	n, err := fields.Parse(key)
	if err != nil || n.In == fields.Header || len(n.Path) == 0 {
		return ""
	}
	path := strings.ReplaceAll(strings.Join(n.Path, "."), fields.Each, eachName)
	switch {
	case n.In == fields.Key:
		return inKeyName + "." + path
	case strings.Contains(path, eachName):
		return "value." + path
	}
	return ""
}

// newField returns the field for a key, which is written as in Node.Key or comes from otherKey.
func newField(key string) (field, error) {
	f := field{key: key}
	var path []string
	where, name, _ := strings.Cut(key, ".")
	switch {
	case key == "key", key == "subject":
		path = []string{key}
	case where == "header" && name != "":
		path = []string{"headers", name}
	case (where == "value" || where == inKeyName) && name != "":
		if path = strings.Split(key, "."); where == "value" {
			path[0] = "data"
		}
		if len(path)-1 > maxLevels {
			written := strings.NewReplacer("."+eachName, fields.Each, inKeyName, "key").Replace(key)
			return f, fmt.Errorf("%s has more than %d levels", show(written), maxLevels)
		}
	case key == "":
		return f, errors.New("a condition has no key: write value.NAME for a field of the value, header.NAME, key or subject")
	case where == "header":
		return f, errors.New("header needs a name: write header.NAME for a header, value.header for a field of the value")
	case where == "value":
		return f, errors.New("value needs a name: write value.NAME for a field of the value, value.value if it is called value")
	default:
		return f, fmt.Errorf("%s names no field: write %s for a field of the value, %s for a header", show(key), show("value."+key), show("header."+key))
	}
	end := len(where)
	for i, name := range path {
		if name == "" {
			return f, fmt.Errorf("%s has an empty name between its dots: write names such as who.city", show(key))
		}
		if i > 0 {
			end += len(".") + len(name)
		}
		f.hash = under(f.hash, maphash.String(seed, name))
		f.path = append(f.path, step{name, f.hash, end})
	}
	return f, nil
}

// seed keeps clients from choosing names with equal hashes.
var seed = maphash.MakeSeed()

// under returns the hash of a path with one more name.
func under(path, name uint64) uint64 { return bits.RotateLeft64(path, 7) ^ name }

// Fields are the fields that some filters name. They never change.
//
// They are a tree of names, whose root is a frame's payload. A hash table has all names by their
// paths, so a record is searched for thousands of fields as fast as for one.
type Fields struct {
	names  []name
	table  []int32 // indexes in names; 0: free. The length is a power of two
	inKey  int32   // index of inKeyName; 0: no field of the key is named
	nested bool    // some path leads through a field, so a name with dots may spell it
}

// A name is a step of some field's path.
type name struct {
	hash   uint64 // of the path
	of     *field
	parent int32
	each   int32 // index of the eachName below it; 0: there is none
	depth  uint8 // its index in the path
	inner  bool  // other names are below it
}

func (n *name) step() *step { return &n.of.path[n.depth] }

func (n *name) isHeader() bool { return n.depth == 1 && n.of.path[0].name == "headers" }

// The indexes of the names that all Fields have.
const (
	atPayload = iota
	atSubject
	atKey
)

var fixed = [...]field{atSubject: must("subject"), atKey: must("key")}

func must(key string) field {
	f, err := newField(key)
	if err != nil {
		panic(err)
	}
	return f
}

// FieldsOf returns the fields that these filters name.
func FieldsOf(filters []*Filter) *Fields {
	fs := &Fields{names: make([]name, 1, 8), table: make([]int32, 16)}
	fs.add(&fixed[atSubject])
	fs.add(&fixed[atKey])
	for _, f := range filters {
		for i := range f.fields {
			fs.add(&f.fields[i])
		}
	}
	return fs
}

// Len returns how many places a Record has for the fields.
func (fs *Fields) Len() int { return len(fs.names) }

// below returns how many names there are below the values and headers of records.
func (fs *Fields) below() (n int) {
	for i := range fs.names {
		if fs.names[i].depth > 0 {
			n++
		}
	}
	return n
}

func (fs *Fields) add(f *field) {
	if fs.find(f) != 0 {
		return
	}
	parent, known := int32(atPayload), true
	for depth := range f.path {
		step, at := &f.path[depth], int32(0)
		if known { // otherwise parent is new, and has no names below it
			at = fs.child(parent, step.hash, []byte(step.name))
			known = at != 0
		}
		if !known {
			at = int32(len(fs.names))
			fs.names = append(fs.names, name{hash: step.hash, of: f, parent: parent, depth: uint8(depth)})
			fs.names[parent].inner = true
			fs.nested = fs.nested || depth > 1
			fs.enter(at)
			switch step.name {
			case eachName:
				fs.names[parent].each = at
			case inKeyName:
				fs.inKey = at
			}
		}
		parent = at
	}
}

// enter puts a name into the table, of which at least half stays free.
func (fs *Fields) enter(at int32) {
	if 2*len(fs.names) > len(fs.table) {
		fs.table = make([]int32, 2*len(fs.table))
		for i := 1; i < int(at); i++ {
			fs.put(int32(i))
		}
	}
	fs.put(at)
}

func (fs *Fields) put(at int32) {
	mask := uint64(len(fs.table) - 1)
	i := fs.names[at].hash & mask
	for fs.table[i] != 0 {
		i = (i + 1) & mask
	}
	fs.table[i] = at
}

// find returns the index of a field's last name, or 0.
func (fs *Fields) find(f *field) int32 {
	mask := uint64(len(fs.table) - 1)
	for i := f.hash & mask; fs.table[i] != 0; i = (i + 1) & mask {
		if n := &fs.names[fs.table[i]]; n.hash == f.hash && n.of.key[:n.step().end] == f.key {
			return fs.table[i]
		}
	}
	return 0
}

// child returns the index of the name below parent that has this text, or 0. hash is the hash of
// its path.
func (fs *Fields) child(parent int32, hash uint64, text []byte) int32 {
	mask := uint64(len(fs.table) - 1)
	for i := hash & mask; fs.table[i] != 0; i = (i + 1) & mask {
		if n := &fs.names[fs.table[i]]; n.hash == hash && n.parent == parent && n.step().name == string(text) {
			return fs.table[i]
		}
	}
	return 0
}
