package health

import (
	"fmt"
	"strings"
)

// maxNames is how many names a sentence lists.
const maxNames = 3

// names lists one name or more, as in "n1, n2 and n3".
func names[T ~string](all []T) string {
	var words []string
	for _, name := range all[:min(len(all), maxNames)] {
		words = append(words, string(name))
	}
	if len(all) > maxNames {
		words = append(words, fmt.Sprintf("%d more", len(all)-maxNames))
	}
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " and " + words[last]
}

func plural[N int | int64](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
