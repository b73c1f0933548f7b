package schemafiles

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
)

// maxSuggestions is how many names an error lists.
const maxSuggestions = 5

// suggest returns the end of an error about a missing type or file, or nothing if no known name is similar.
func suggest(name string, known []string) string {
	similar := slices.DeleteFunc(slices.Clone(known), func(other string) bool { return !typo.Near(shortName(name), shortName(other), 2) })
	if len(similar) == 0 {
		return ""
	}
	return ". Similar names: " + someOf(similar)
}

// shortName returns a name in lower case, without its package, or without its folder and suffix.
func shortName(name string) string {
	const maxLength = 200 // Comparing two names takes the product of their lengths.
	name = strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(name), protoSuffix), avroSuffix)
	name = name[strings.LastIndexAny(name, "./")+1:]
	return name[:min(len(name), maxLength)]
}

func someOf(names []string) string {
	names = slices.Sorted(slices.Values(names))
	if len(names) > maxSuggestions {
		names = append(names[:maxSuggestions], "…")
	}
	return strings.Join(names, ", ")
}

// undefinedError says that the type which a format selects is in no file.
func undefinedError(kind, name string, known []string) error {
	hint := suggest(name, known)
	if hint == "" && len(known) > 0 {
		hint = ". It has " + someOf(known)
	}
	return fmt.Errorf("TIDEWIRE_SCHEMA_FILES has no %s %q%s", kind, name, hint)
}

// lineAt returns the place of an offset as compilers print it.
func (f file) lineAt(offset int) string {
	return fmt.Sprintf("%s:%d", f.path, 1+strings.Count(f.text[:max(0, min(offset, len(f.text)))], "\n"))
}
