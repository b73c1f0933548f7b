package schemafiles

import (
	"encoding/json"
	"fmt"
	"slices"
)

// choicesAmong names each type of some versions that the folder defines in different ways, and says which are used.
// used has the definitions of each version by their full names, beginning with the version for publishes.
func (a *avroFiles) choicesAmong(used []map[string]*avroNode) (notes []string) {
	byName := make(map[string][]*avroNode)
	for _, definitions := range used {
		for name, n := range definitions {
			byName[name] = append(byName[name], n)
		}
	}
	for name, nodes := range byName {
		seen := make(map[string]bool)
		pathsOfDistinct := func(nodes []*avroNode) (paths []string) {
			for _, n := range nodes {
				text, _ := json.Marshal(n.tree(false)) // The tree came from JSON, so it can be encoded.
				if !seen[string(text)] {
					seen[string(text)], paths = true, append(paths, n.file.path)
				}
			}
			return paths
		}
		read, ignored := pathsOfDistinct(nodes), pathsOfDistinct(a.definitions[name])
		if len(seen) == 1 {
			continue
		}
		note := fmt.Sprintf("the Avro type %s has definitions that differ: nodes read records with %s", name, someOf(slices.Compact(read)))
		if ignored != nil {
			note += ", and not with " + someOf(ignored)
		}
		if n := used[0][name]; n != nil {
			note += ". Publishes use " + n.file.path
		}
		notes = append(notes, note)
	}
	return notes
}
